//! Runs the recipes. They report their own progress, take their own locks, and continue after an interruption.

use std::{io, path::PathBuf, process::Stdio};

use anyhow::Context as _;
use tokio::process::Command;

use super::{
    engine::Engine,
    recipe::{Recipe, SOURCES},
    store::Store,
};
use crate::{cache::prepare, error::Error};

const NO_PYTHON_HELP: &str = "install Python (`brew install python`, `sudo apt install python3-venv`), \
    or install the engine archive of this release: `shoal engines install FILE_OR_URL`";

/// Builds `engine` from its sources, unless it is in the cache.
pub async fn build(store: &Store, engine: &Engine) -> Result<(), Error> {
    if store.has(engine) {
        return Ok(());
    }
    let probe = python().args(["-I", "-c", "import sys; sys.exit(sys.version_info < (3, 10))"]).output().await;
    if !probe.is_ok_and(|output| output.status.success()) {
        return Err(Error::new(format!("building the engine {engine} needs Python 3.10 or later"), NO_PYTHON_HELP));
    }
    let recipe = engine.recipe();
    let mut command = python();
    command.args(["-B", "-E", "-s", "-m", recipe.module()]).current_dir(sources(store)?).stdout(io::stderr());
    command.arg("--work").arg(work_directory(store)).arg("--to").arg(store.results_of(recipe));
    command.args((recipe == Recipe::PythonPackages).then(|| engine.to_string()));
    let status = command.status().await.context("starting python3")?;
    if !status.success() || !store.has(engine) {
        return Err(Error::new(format!("the engine {engine} was not built ({status})"), "the same command continues the build"));
    }
    Ok(())
}

/// The environment with which the Python toolchain finds its modules, and builds the packages that a project needs.
pub fn python_variables(store: &Store) -> Result<[(&'static str, PathBuf); 4], Error> {
    Ok([
        ("SHOAL_RECIPES", sources(store)?),
        ("SHOAL_ENGINE_WORK", work_directory(store)),
        ("SHOAL_PYTHON_BASE", store.results_of(Recipe::PythonBase)),
        ("SHOAL_PYTHON_PACKAGES", store.results_of(Recipe::PythonPackages)),
    ])
}

/// The directory with `clang` and `ar` for WASI. The first call downloads them.
pub fn c_compiler() -> Result<PathBuf, Error> {
    let (store, mut command) = (Store::open()?, python().into_std());
    command.args(["-B", "-E", "-s", "-m", "recipes.c_compiler"]).arg(work_directory(&store)).current_dir(sources(&store)?);
    let output = command.stderr(Stdio::inherit()).output().ok().filter(|output| output.status.success());
    let help = "it needs Python 3.10 or later with pip or venv; or name your own compiler in CC_wasm32_wasip2";
    let output = output.ok_or_else(|| Error::new("a crate needs a C compiler, which cannot be installed", help))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().into())
}

fn python() -> Command {
    let mut command = Command::new("python3");
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

fn sources(store: &Store) -> anyhow::Result<PathBuf> {
    prepare(&store.root.join("sources"), SOURCES, |_| Ok(()))
}

/// All versions of the recipes share the compilers and intermediate files.
fn work_directory(store: &Store) -> PathBuf {
    store.root.join("work")
}
