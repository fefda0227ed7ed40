//! `shoal engines`: lists, installs, builds and packs the compiled parts of the JavaScript and Python runtimes.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use model::id::Digest;
use serde_json::{Value, json};
use toolchains::engines::{self, Engine, Store};

use crate::{
    failure::{Exit, Failure, Outcome},
    output::table::Table,
    progress_bar::ProgressBar,
    session::Session,
    terminal::Terminal,
};

#[derive(Debug, Args)]
pub struct EnginesArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show which engines are in your cache.
    List {
        /// Print JSON.
        #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
        output: Option<String>,
    },
    /// Verify an engine archive and install it into your cache.
    Install {
        /// The archive. Append `@sha256:DIGEST` to require that digest.
        #[arg(value_name = "FILE_OR_URL")]
        source: String,
    },
    /// Build engines from source, unless they are in your cache.
    Build {
        /// javascript, python, python-packages, or a Python package as NAME==VERSION. The default is all engines of a release.
        #[arg(value_name = "ENGINE")]
        names: Vec<String>,
    },
    /// Write an engine archive for other machines.
    Pack {
        /// The engines, as for `build`. The default is all engines in your cache.
        #[arg(value_name = "ENGINE")]
        names: Vec<String>,
        /// The archive to write.
        #[arg(long, value_name = "FILE", default_value = "engines.tar.gz")]
        to: PathBuf,
    },
}

/// Shows the download of an engine archive.
pub(super) fn download_progress(terminal: &Terminal) -> impl Fn(u64, Option<u64>) + Sync + use<> {
    let bar = ProgressBar::new(terminal, "downloading the engines");
    move |done, all| bar.set(done, all)
}

pub async fn run(args: EnginesArgs, session: &Session) -> Outcome {
    let store = Store::open()?;
    let terminal = &session.terminal;
    match args.action {
        Action::List { output } => {
            engines::install_default(&store, &|line| terminal.hint(line), &download_progress(terminal)).await?;
            list(&store, output.is_some(), terminal);
        }
        Action::Install { source } => {
            let installed = engines::install(&store, &source, &download_progress(terminal)).await?;
            for engine in installed {
                terminal.print(format!("{engine} is ready"));
            }
        }
        Action::Build { names } => {
            for engine in if names.is_empty() { Engine::shipped() } else { parse(&names)? } {
                engines::build(&store, &engine).await?;
                terminal.print(format!("{engine} is ready"));
            }
        }
        Action::Pack { names, to } => pack(&store, &if names.is_empty() { store.installed() } else { parse(&names)? }, &to, terminal)?,
    }
    Ok(Exit::Done)
}

fn parse(names: &[String]) -> Result<Vec<Engine>, Failure> {
    Ok(names.iter().map(|name| Engine::parse(name)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn list(store: &Store, as_json: bool, terminal: &Terminal) {
    let engines: BTreeSet<Engine> = Engine::shipped().into_iter().chain(store.installed()).collect();
    let directory = |engine: &Engine| store.directory(engine).display().to_string();
    if as_json {
        let item = |engine: &Engine| json!({"name": engine.to_string(), "ready": store.has(engine), "directory": directory(engine)});
        return terminal.print(format!("{:#}", json!({"items": engines.iter().map(item).collect::<Value>()})));
    }
    let mut table = Table::new(["NAME", "STATUS", "DIRECTORY"]);
    for engine in &engines {
        table.row([engine.to_string(), if store.has(engine) { "ready" } else { "missing" }.to_owned(), directory(engine)]);
    }
    terminal.print(table.render(None));
    if !engines.iter().all(|engine| store.has(engine)) {
        terminal.hint("a missing engine is built when a project needs it; `shoal engines install FILE_OR_URL` is faster");
    }
}

fn pack(store: &Store, engines: &[Engine], to: &Path, terminal: &Terminal) -> Result<(), Failure> {
    if engines.is_empty() {
        return Err(Failure::new(Exit::Error, "there is no engine to pack", "run `shoal engines build` first"));
    }
    let archive = store.pack(engines)?;
    fs::write(to, &archive).with_context(|| format!("writing {}", to.display()))?;
    terminal.print(format!("{}@{}", to.display(), Digest::of(&archive)));
    Ok(())
}
