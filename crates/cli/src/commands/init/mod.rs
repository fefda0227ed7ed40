//! `shoal init`: writes the app.yaml for the project of Node.js, Python or Go in this directory. Never overwrites a file.

mod dockerfile;
mod frameworks;
mod go;
mod javascript;
mod project;
mod python;
mod single_process;
mod stored_files;

use std::{fs, io::Write as _, path::Path};

use anyhow::Context as _;
use clap::Args;
use model::id::Name;
use toolchains::Language;

use self::stored_files::{Scope, StoredFiles};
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
    create(MANIFEST, &schema::with_editor_comment(&manifest(&directory, args, session)?))?;
    if Path::new(schema::PROJECT_FILE).symlink_metadata().is_err() {
        create(schema::PROJECT_FILE, &schema::text())?;
    }
    session
        .terminal
        .hint(format!("wrote {MANIFEST}; add the settings of the app as `env` and `secrets`, and the hosts that it calls as `egress`"));
    session.terminal.hint("next: shoal dev");
    Ok(Exit::Done)
}

fn create(path: &str, text: &str) -> anyhow::Result<()> {
    fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("writing {path}"))
}

fn manifest(directory: &Path, args: &InitArgs, session: &Session) -> Result<String, Failure> {
    let language = match &args.entry {
        Some(entry) => Language::of_entry(directory, Path::new(entry)),
        None => Language::of_project(directory),
    };
    if language == Language::Javascript && !directory.join("package.json").exists() {
        let help = "run this command in a Node.js, Python or Go project, or create a project with `shoal new`";
        return Err(Failure::usage("this directory has no package.json, requirements.txt, pyproject.toml or go.mod", help));
    }
    let own_name = directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase().replace(['_', '.', ' '], "-");
    let name = args.name.clone().or_else(|| own_name.parse().ok());
    let name = name.ok_or_else(|| Failure::usage(format!("`{own_name}` is not a valid app name"), "choose a name with --name"))?;
    let stored = StoredFiles::find(directory, language, if args.volume { Scope::All } else { Scope::WithoutFallbacks });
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
    let evidence = stored.as_ref().map(|stored| stored.evidence.clone()).or_else(|| single_process::evidence(directory, language));
    let text = match language {
        Language::Go => go::manifest(directory, &name, args.entry.clone(), evidence.as_deref()),
        Language::Javascript => javascript::manifest(directory, &name, args.entry.clone(), evidence.as_deref()),
        Language::Python => python::manifest(directory, &name, args.entry.clone(), evidence.as_deref()),
    }?;
    if let Some(evidence) = evidence {
        session.terminal.hint(format!("{evidence}, so the program gets one long-lived sandbox; {MANIFEST} explains how to scale out"));
    }
    let omitted = dockerfile::environment(directory).omitted.join(", ");
    if !omitted.is_empty() {
        session.terminal.hint(format!(
            "the Dockerfile has secrets, paths or computed values in {omitted}; add what the app needs as `secrets` or `env`"
        ));
    }
    let Some(stored) = stored else { return Ok(text) };
    let (text, hints) = stored.add_to(&text, directory, &name);
    hints.iter().for_each(|hint| session.terminal.hint(hint));
    Ok(text)
}
