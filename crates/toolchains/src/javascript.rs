//! The toolchain for JavaScript and TypeScript, which Node.js runs.

use std::{fs, path::Path, process::Command};

use anyhow::Context as _;

use super::cache::{Carried, cache_of, is_installed, prepare, run};
use crate::{
    engines::{self, Engine, Recipe},
    error::Error,
    progress::{Download, Progress},
};

pub const ADVICE: &str = "Node.js 26 or later with npm is needed: `brew install node`, `nvm install 26`, or see https://nodejs.org";

const NODE_VERSION_MIN: u32 = 26;

const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/javascript.rs"));
const ENGINE_FILE: &str = "engine.wasm.gz";

/// The command that builds a component. It takes the arguments of `shoal componentize` as JSON.
pub async fn builder(progress: Progress<'_>, download: Download<'_>) -> Result<Command, Error> {
    let said = Command::new("node").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let version = String::from_utf8_lossy(&said).split(['v', '.']).nth(1).and_then(|major| major.parse().ok());
    if version < Some(NODE_VERSION_MIN) || !is_installed("npm") {
        return Err(Error::new("JavaScript programs cannot be built on this machine", ADVICE));
    }
    // The packages change less often than the sources, which find them in their parent directory.
    let lists: Vec<Carried> = SOURCES.iter().copied().filter(|(name, _)| name.starts_with("package")).collect();
    let packages = prepare(&cache_of("javascript")?, &lists, |directory| {
        progress("installing the tools for JavaScript from npm, once");
        npm(directory, &["ci", "--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund"])
    })?;
    let engine = engines::require(&Engine::Javascript, progress, download).await?.directory(&Engine::Javascript).join(ENGINE_FILE);
    let engine_name: Carried = ("engine.txt", Recipe::Javascript.directory().as_bytes());
    let tools = prepare(&packages, &[SOURCES, &[engine_name]].concat(), |directory| {
        fs::copy(&engine, directory.join(ENGINE_FILE)).with_context(|| format!("copying {}", engine.display()))?;
        npm(directory, &["run", "--silent", "setup"])
    })?;
    let mut node = Command::new("node");
    node.arg(tools.join("dist/componentize.js"));
    Ok(node)
}

fn npm(directory: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    run(Command::new("npm").args(arguments).current_dir(directory))
}
