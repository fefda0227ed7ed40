//! `shoal componentize`: turns a program for Node.js, Python, Go or Rust into a component. The toolchains do the work.

use std::{
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Instant,
};

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use tokio::process::Command;
use toolchains::Language;

use super::engines::download_progress;
use crate::{
    failure::{Exit, Failure, Outcome},
    input::project_files::private_files_in,
    progress_bar::BUILD_LINE_INTERVAL,
    session::Session,
    terminal::Terminal,
};

#[derive(Debug, Args, Serialize)]
pub struct ComponentizeArgs {
    /// The file that Node.js or Python would run, a Python application as `MODULE:NAME`, the directory of a Go main package or a Cargo package, or the source file of a Rust binary.
    #[arg(value_name = "ENTRY")]
    entry: PathBuf,
    /// The component to write. It can be the source of an App or of a Job.
    #[arg(long, value_name = "FILE", default_value = "app.wasm")]
    to: PathBuf,
    /// JavaScript and Python: run the top level of an App once on each node, and start its sandboxes from a copy of that memory.
    #[arg(long)]
    preload: bool,
    /// JavaScript: run this script of package.json first, after the dependencies are installed.
    #[arg(long = "run", value_name = "SCRIPT")]
    script: Option<String>,
    /// JavaScript: locales for `Intl`, in addition to the locales in the source code: `de-DE,fr`.
    #[arg(long, value_name = "LOCALES", value_delimiter = ',')]
    locales: Vec<String>,
    /// JavaScript: also include this path or package, which the program loads by a computed name; can be repeated.
    #[arg(long, value_name = "PATH")]
    include: Vec<String>,
    /// Python: also install this package, such as an optional database driver; can be repeated.
    #[arg(long = "with", value_name = "PACKAGE")]
    packages: Vec<String>,
    /// Rust: also turn on these features of the package: `postgres,metrics`.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',')]
    #[serde(skip)]
    features: Vec<String>,
    /// The files that the manifests of the project read values from. A component of Python would contain them.
    #[arg(skip)]
    private_files: Vec<PathBuf>,
}

/// Installs what `language` needs on this machine, whatever the project.
pub(super) async fn prepare(language: Language, terminal: &Terminal) -> Result<(), toolchains::Error> {
    let (progress, here) = (|line: &str| terminal.hint(line), Path::new("."));
    match language {
        Language::Go => toolchains::go::require_installation(here),
        Language::Javascript => toolchains::javascript::builder(&progress, &download_progress(terminal)).await.map(drop),
        Language::Python => toolchains::python::builder(&progress, &download_progress(terminal)).await.map(drop),
        Language::Rust => toolchains::rust::require_target(here, &progress),
    }
}

pub async fn run(mut args: ComponentizeArgs, session: &Session) -> Outcome {
    let language = Language::of_entry(Path::new("."), &args.entry);
    if language != Language::Javascript && (args.script.is_some() || !args.locales.is_empty() || !args.include.is_empty()) {
        let message = format!("--run, --locales and --include are for JavaScript, and {} is {language:?}", args.entry.display());
        return Err(Failure::usage(message, "remove these flags; to run another step first, chain the commands with `&&`"));
    }
    if language != Language::Python && !args.packages.is_empty() {
        let message = format!("--with is for Python, and {} is {language:?}", args.entry.display());
        return Err(Failure::usage(message, "remove --with, and add the package to the dependencies of the project"));
    }
    if language != Language::Rust && !args.features.is_empty() {
        return Err(Failure::usage(format!("--features is for Rust, and {} is {language:?}", args.entry.display()), "remove --features"));
    }
    if matches!(language, Language::Go | Language::Rust) && args.preload {
        let message = format!("--preload is for JavaScript and Python, and {} is {language:?}", args.entry.display());
        return Err(Failure::usage(message, format!("remove --preload; a {language:?} program runs `main` in each sandbox")));
    }
    let progress = |line: &str| session.terminal.hint(line);
    let mut builder = Command::from(match language {
        Language::Go => {
            return toolchains::go::componentize(&args.entry, &args.to, &progress).await.map(|()| Exit::Done).map_err(Failure::from);
        }
        Language::Rust => {
            let built = toolchains::rust::componentize(&args.entry, &args.features, &args.to, &progress);
            return built.map(|()| Exit::Done).map_err(Failure::from);
        }
        Language::Javascript => toolchains::javascript::builder(&progress, &download_progress(&session.terminal)).await?,
        Language::Python => toolchains::python::builder(&progress, &download_progress(&session.terminal)).await?,
    });
    if language == Language::Python {
        args.private_files = private_files_in(Path::new("."));
    }
    builder.arg(serde_json::to_string(&args).context("reading the arguments")?);
    let mut process = builder.stdin(Stdio::null()).stdout(io::stderr()).kill_on_drop(true).spawn().context("starting the toolchain")?;
    let begin = Instant::now();
    let status = loop {
        match tokio::time::timeout(BUILD_LINE_INTERVAL, process.wait()).await {
            Ok(status) => break status.context("waiting for the toolchain")?,
            Err(_) => progress(&format!("still building {}, for {} s", args.entry.display(), begin.elapsed().as_secs())),
        }
    };
    // The script has printed the reason.
    Ok(if status.success() { Exit::Done } else { Exit::Error })
}
