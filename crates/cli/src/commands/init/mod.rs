//! `shoal init`: writes the app.yaml for the project of Node.js, Python, Go or Rust in this directory, and then tries it.
//!
//! [`draft`] guesses the manifest from the sources, [`trial`] runs the program and corrects the guess, and [`verdict`] judges the result.

mod dependencies;
mod django;
mod dockerfile;
mod draft;
mod form;
mod frameworks;
mod go;
mod javascript;
mod manifest;
mod manifest_file;
mod npm_scripts;
mod packages;
mod port;
mod project;
mod python;
mod python_server;
mod rust;
mod stored_files;
mod trial;
mod variables;
mod verdict;

use std::path::Path;

use anyhow::Context as _;
use clap::Args;
use model::{id::Name, upstream::UpstreamTarget};
use toolchains::Language;

pub use self::trial::Trial;
use self::{
    draft::Draft,
    manifest_file::{MANIFEST, ManifestFile},
    packages::Findings,
    verdict::UPSTREAM_OFFER,
};
use crate::{
    failure::{Exit, Failure},
    terminal::Terminal,
};

const QUESTION: &str = "Build the project and try it on a temporary node? The build runs the project's scripts on this machine.";

#[derive(Debug, Args)]
pub struct InitArgs {
    /// The entry point of the server, as for `shoal componentize`; by default it is detected automatically.
    #[arg(value_name = "ENTRY")]
    entry: Option<String>,
    /// The app, and its host NAME.localhost; by default the name of the directory.
    #[arg(long, value_name = "NAME")]
    name: Option<Name>,
    /// Keep what the program writes in a Volume, even if its sources name no such file, or also a database server or S3.
    #[arg(long)]
    volume: bool,
    /// The program keeps no state in memory and runs no timers, so it gets several sandboxes and scales. By default it is one long-lived process.
    #[arg(long, conflicts_with = "volume")]
    stateless: bool,
    /// Build the project and try it on a temporary node, without asking. The build runs the project's scripts on this machine.
    #[arg(long)]
    check: bool,
    /// Only write the manifest. This is the default without a terminal.
    #[arg(long, conflicts_with = "check")]
    no_check: bool,
    /// Write the manifest for a server that you run yourself at this URL, such as `http://127.0.0.1:3000`. Shoal proxies requests to it.
    #[arg(long, value_name = "URL", conflicts_with_all = ["entry", "volume", "stateless", "check"])]
    upstream: Option<UpstreamTarget>,
}

/// Writes the manifest. Returns its trial, if the user wants it. `has_node` is whether this binary can start the node for a trial.
pub fn write(args: &InitArgs, has_node: bool, terminal: &Terminal) -> Result<Option<Trial>, Failure> {
    let directory = std::env::current_dir().context("reading the working directory")?;
    if !args.check {
        ManifestFile::refuse_existing()?;
    }
    if args.check && !has_node {
        return Err(Failure::usage(
            "this binary is only a client, and cannot start a node",
            "leave out --check, or install the full binary",
        ));
    }
    if let Some(target) = &args.upstream {
        let (name, target) = (name_of(&directory, args)?, serde_json::json!(target.to_string()));
        ManifestFile::create(&format!(include_str!("../../../templates/upstream.yaml"), name = name, target = target))?;
        terminal.hint(format!("wrote {MANIFEST}; next: start your server, and run:   shoal apply"));
        return Ok(None);
    }
    let language = language_of(&directory, args)?;
    let packages = Findings::of_project(&directory, language);
    // A server of the project's own may do without such a framework.
    if let Some(server) = packages.unsupported_server.as_ref().filter(|_| args.entry.is_none()) {
        return Err(Failure::new(Exit::Failed, format!("this project cannot run in a sandbox: {server}"), UPSTREAM_OFFER));
    }
    let warn = |finding: &String| terminal.eprint(format!("warning: {finding}"));
    packages.limits.iter().chain(&django::development_settings(&directory)).for_each(warn);
    let draft = Draft::of_project(&directory, language, name_of(&directory, args)?, args, terminal)?;
    refuse_foreign_output()?;
    let manifest = draft.render();
    let file = match ManifestFile::unchanged(&manifest) {
        Some(file) => file,
        None => ManifestFile::refuse_existing()
            .and_then(|()| Ok(ManifestFile::create(&manifest)?))
            .inspect(|_| terminal.hint(format!("wrote {MANIFEST}")))?,
    };
    if args.check || has_node && !args.no_check && terminal.interactive && terminal.confirm(QUESTION) {
        return Ok(Some(Trial::new(draft, file, packages.blocker)));
    }
    draft.summary().iter().for_each(|line| terminal.hint(line));
    terminal.eprint("nothing was checked: the project was neither built nor started; `shoal init --check` does both");
    terminal.hint("next: shoal dev");
    Ok(None)
}

/// The build replaces `app.wasm`, which a project may have as a module of its own.
fn refuse_foreign_output() -> Result<(), Failure> {
    const CORE_MODULE_START: &[u8] = b"\0asm\x01\0\0\0";
    if std::fs::read("app.wasm").is_ok_and(|bytes| bytes.starts_with(CORE_MODULE_START)) {
        let message = "the build would replace app.wasm, which is a module of this project, so nothing was written";
        return Err(Failure::new(Exit::Error, message, "rename or remove it, and run `shoal init` again"));
    }
    Ok(())
}

fn language_of(directory: &Path, args: &InitArgs) -> Result<Language, Failure> {
    let language = match &args.entry {
        Some(entry) => Language::of_entry(directory, Path::new(entry)),
        None => Language::of_project(directory),
    };
    if language == Language::Javascript && !directory.join("package.json").exists() {
        let module = directory.ancestors().find(|above| above.join("go.mod").is_file());
        let help = match module.and_then(|module| Some((module, directory.strip_prefix(module).ok()?))) {
            Some((module, package)) => format!("in {}, run:   shoal init ./{}", module.display(), package.display()),
            None => "run this command in a Node.js, Python, Go or Rust project, or create a project with `shoal new`".to_owned(),
        };
        return Err(Failure::usage("this directory has no package.json, requirements.txt, pyproject.toml, go.mod or Cargo.toml", help));
    }
    Ok(language)
}

fn name_of(directory: &Path, args: &InitArgs) -> Result<Name, Failure> {
    let own_name = directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase().replace(['_', '.', ' '], "-");
    let name = args.name.clone().or_else(|| own_name.parse().ok());
    name.ok_or_else(|| Failure::usage(format!("`{own_name}` is not a valid app name"), "choose a name with --name"))
}
