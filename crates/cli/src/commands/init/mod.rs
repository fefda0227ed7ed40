//! `shoal init`: writes the app.yaml for the project of Node.js, Python, Go or Rust in this directory. Never overwrites a file.

mod dependencies;
mod django;
mod dockerfile;
mod form;
mod frameworks;
mod go;
mod javascript;
mod manifest;
mod port;
mod project;
mod python;
mod python_server;
mod rust;
mod stored_files;
mod verdict;

use std::{fs, io::Write as _, path::Path};

use anyhow::Context as _;
use clap::Args;
use model::{id::Name, upstream::UpstreamTarget};
use toolchains::Language;

use self::{
    form::Form,
    manifest::Manifest,
    stored_files::{Scope, StoredFiles},
    verdict::Verdict,
};
use super::schema;
use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
};

const MANIFEST: &str = "app.yaml";

#[derive(Debug, Args)]
pub struct InitArgs {
    /// The entry point of the server, as for `shoal componentize`; by default it is detected automatically.
    #[arg(value_name = "ENTRY")]
    entry: Option<String>,
    /// The app, and its host NAME.localhost; by default the name of the directory.
    #[arg(long, value_name = "NAME")]
    name: Option<Name>,
    /// Keep the SQLite database and the uploads in a Volume, even if the project can also use a database server or S3.
    #[arg(long)]
    volume: bool,
    /// The program keeps no state in memory and runs no timers, so it gets several sandboxes and scales. By default it is one long-lived process.
    #[arg(long, conflicts_with = "volume")]
    stateless: bool,
    /// Write the manifest for a server that you run yourself at this URL, such as `http://127.0.0.1:3000`. Shoal proxies requests to it.
    #[arg(long, value_name = "URL", conflicts_with_all = ["entry", "volume", "stateless"])]
    upstream: Option<UpstreamTarget>,
}

pub fn run(args: &InitArgs, session: &Session) -> Outcome {
    let directory = std::env::current_dir().context("reading the working directory")?;
    if Path::new(MANIFEST).symlink_metadata().is_ok() {
        return Err(Failure::new(
            Exit::Error,
            format!("{MANIFEST} exists, so nothing was written"),
            "rename or remove it, and run `shoal init` again",
        ));
    }
    if let Some(target) = &args.upstream {
        let (name, target) = (name_of(&directory, args)?, serde_json::json!(target.to_string()));
        write(&format!(include_str!("../../../templates/upstream.yaml"), name = name, target = target))?;
        session.terminal.hint(format!("wrote {MANIFEST}; next: start your server, and run:   shoal apply"));
        return Ok(Exit::Done);
    }
    let language = language_of(&directory, args)?;
    let verdict = Verdict::of_project(&directory, language);
    let offer = "run the program yourself, with Shoal as its gateway:   shoal init --upstream http://127.0.0.1:PORT";
    let warn = || verdict.blockers.iter().chain(&verdict.limits).for_each(|finding| session.terminal.eprint(format!("warning: {finding}")));
    let text = manifest(&directory, language, args, session).map_err(|failure| {
        // Such a framework has no entry to find.
        if let Some(blocker) = verdict.blockers.first().filter(|_| verdict.is_server_unsupported) {
            return Failure::usage(format!("this project cannot run in a sandbox: {blocker}"), offer);
        }
        warn();
        failure
    })?;
    write(&text)?;
    session
        .terminal
        .hint(format!("wrote {MANIFEST}; add the settings of the app as `env` and `secrets`, and the hosts that it calls as `egress`"));
    warn();
    django::development_settings(&directory).iter().for_each(|finding| session.terminal.eprint(format!("warning: {finding}")));
    if verdict.blockers.is_empty() {
        session.terminal.hint("no dependency is known to prevent this project from running in a sandbox");
        session.terminal.hint("next: shoal dev");
    } else {
        session.terminal.eprint(format!("warning: this project cannot run in a sandbox as it is; remove {MANIFEST}, and {offer}"));
    }
    Ok(Exit::Done)
}

fn write(manifest: &str) -> anyhow::Result<()> {
    create(MANIFEST, &schema::with_editor_comment(manifest))?;
    if Path::new(schema::PROJECT_FILE).symlink_metadata().is_err() {
        create(schema::PROJECT_FILE, &schema::text())?;
    }
    Ok(())
}

fn create(path: &str, text: &str) -> anyhow::Result<()> {
    fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("writing {path}"))
}

fn language_of(directory: &Path, args: &InitArgs) -> Result<Language, Failure> {
    let language = match &args.entry {
        Some(entry) => Language::of_entry(directory, Path::new(entry)),
        None => Language::of_project(directory),
    };
    if language == Language::Javascript && !directory.join("package.json").exists() {
        let help = "run this command in a Node.js, Python, Go or Rust project, or create a project with `shoal new`";
        return Err(Failure::usage("this directory has no package.json, requirements.txt, pyproject.toml, go.mod or Cargo.toml", help));
    }
    Ok(language)
}

fn name_of(directory: &Path, args: &InitArgs) -> Result<Name, Failure> {
    let own_name = directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase().replace(['_', '.', ' '], "-");
    let name = args.name.clone().or_else(|| own_name.parse().ok());
    name.ok_or_else(|| Failure::usage(format!("`{own_name}` is not a valid app name"), "choose a name with --name"))
}

fn manifest(directory: &Path, language: Language, args: &InitArgs, session: &Session) -> Result<String, Failure> {
    let name = name_of(directory, args)?;
    let scope = if args.volume { Scope::All } else { Scope::WithoutFallbacks };
    stored_files::refuse_temporary_database(directory, language, scope)?;
    let stored = StoredFiles::find(directory, language, scope);
    match StoredFiles::find(directory, language, Scope::All) {
        None if args.volume => {
            let help = "leave out --volume, and add the Volume to the manifest; `shoal explain volume` shows its fields";
            return Err(Failure::usage("the sources name neither a SQLite database nor an upload directory", help));
        }
        Some(all) if Some(&all) != stored.as_ref() => session.terminal.hint(format!(
            "{}, but the project can also use a database server or S3; to keep all its files, remove {MANIFEST} and run:   shoal init --volume",
            all.evidence
        )),
        _ => {}
    }
    let form = match &stored {
        Some(stored) if args.stateless => {
            let help = "leave out --stateless, so that the files get a Volume; or first move them to a database server or S3";
            return Err(Failure::usage(format!("{}, which several sandboxes cannot share", stored.evidence), help));
        }
        Some(stored) => Form::WithVolume(stored.evidence.clone()),
        None if args.stateless => Form::Stateless("it is declared stateless".to_owned()),
        None => Form::of_project(directory, language),
    };
    let server = match language {
        Language::Go => go::server(directory, args.entry.clone()),
        Language::Javascript => javascript::server(directory, args.entry.clone(), &form),
        Language::Python => python::server(directory, args.entry.clone(), &form),
        Language::Rust => rust::server(directory, args.entry.clone()),
    }?;
    server.hint.iter().for_each(|hint| session.terminal.hint(hint));
    session.terminal.hint(form.summary(language, server.listen.is_some()));
    let omitted = dockerfile::environment(directory).omitted.join(", ");
    if !omitted.is_empty() {
        session.terminal.hint(format!(
            "the Dockerfile has secrets, paths or computed values in {omitted}; add what the app needs as `secrets` or `env`"
        ));
    }
    let (storage, hints) = match stored {
        Some(stored) => stored.storage(&server, directory, &name),
        None => stored_files::read_only_databases(&server, directory, language),
    };
    hints.iter().for_each(|hint| session.terminal.hint(hint));
    Ok(Manifest { name: &name, language, form: &form, server: &server, storage: &storage }.render())
}
