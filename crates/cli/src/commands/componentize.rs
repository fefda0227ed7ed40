//! `shoal componentize`: turns a program for Node.js into a component. toolchains/javascript does the work.

use std::{io, path::PathBuf, process::Stdio};

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use tokio::process::Command;

use crate::{
    failure::{Exit, Outcome},
    session::Session,
    toolchain,
};

#[derive(Debug, Args, Serialize)]
pub struct ComponentizeArgs {
    /// The file that Node.js would run, in JavaScript or TypeScript.
    #[arg(value_name = "FILE")]
    entry: PathBuf,
    /// The component to write. It can be the source of an App or of a Job.
    #[arg(long, value_name = "FILE", default_value = "app.wasm")]
    to: PathBuf,
    /// Run this script of package.json first, after the dependencies are installed.
    #[arg(long = "run", value_name = "SCRIPT")]
    script: Option<String>,
    /// Locales for `Intl`, beside those that the sources name: `de-DE,fr`.
    #[arg(long, value_name = "LOCALES", value_delimiter = ',')]
    locales: Vec<String>,
}

pub async fn run(args: ComponentizeArgs, session: &Session) -> Outcome {
    let mut node = Command::new("node");
    node.arg(toolchain::javascript(&session.terminal)?).arg(serde_json::to_string(&args).context("reading the arguments")?);
    let status = node.stdin(Stdio::null()).stdout(io::stderr()).kill_on_drop(true).status().await.context("starting Node.js")?;
    // The script has printed the reason.
    Ok(if status.success() { Exit::Done } else { Exit::Error })
}
