//! The toolchain for Python: a virtual environment with the tools, and the engine that they build once.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use super::cache::{Carried, cache_of, prepare, run};
use crate::{
    engines::{self, Engine, Recipe},
    error::Error,
    progress::{Download, Progress},
};

pub const ADVICE: &str =
    "Python 3.10 or later with venv is needed: `brew install python`, `sudo apt install python3-venv`, or see https://www.python.org";

const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/python.rs"));

/// The command that builds a component. It takes the arguments of `shoal componentize` as JSON.
pub async fn builder(progress: Progress<'_>, download: Download<'_>) -> Result<Command, Error> {
    // The packages change less often than the sources.
    let list: Vec<Carried> = SOURCES.iter().copied().filter(|(name, _)| *name == "requirements.txt").collect();
    let mut is_usable = true;
    let packages = prepare(&cache_of("python")?, &list, |directory| {
        let mut check = Command::new("python3");
        check.args(["-I", "-c", "import ensurepip, sys; sys.exit(sys.version_info < (3, 10))"]).stderr(Stdio::null());
        run(&mut check).inspect_err(|_| is_usable = false)?;
        progress("installing the tools for Python from PyPI, once");
        run(Command::new("python3").args(["-I", "-m", "venv", "--clear"]).arg(directory.join("venv")))?;
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement", "requirements.txt"];
        run(python(directory).args(install).current_dir(directory))
    });
    if !is_usable {
        return Err(Error::new("Python programs cannot be built on this machine", ADVICE));
    }
    let packages = packages?;
    let variables = engines::python_variables(&engines::require(&Engine::Python, progress, download).await?)?;
    // The digest of this recipe also covers the base modules.
    let engine_name: Carried = ("engine.txt", Recipe::PythonPackages.directory().as_bytes());
    let wasi: Vec<Carried> = worlds::WASI_0_2.iter().map(|(name, text)| (*name, text.as_bytes())).collect();
    let tools = prepare(&packages, &[SOURCES, &wasi, &[engine_name]].concat(), |directory| {
        progress("preparing the engine for Python, once; it takes a minute or two");
        let dependencies = directory.join("wit/deps");
        fs::create_dir_all(&dependencies)?;
        wasi.iter().try_for_each(|(name, _)| fs::rename(directory.join(name), dependencies.join(name)))?;
        run(python(&packages).arg(directory.join("builder")).arg("--set-up").envs(variables.clone()))
    })?;
    let mut builder = python(&packages);
    builder.arg(tools.join("builder")).envs(variables);
    Ok(builder)
}

/// The interpreter of the tools. It ignores `PYTHONPATH` and the like, which are meant for the project.
fn python(packages: &Path) -> Command {
    let mut command = Command::new(packages.join("venv/bin/python"));
    command.args(["-E", "-s"]);
    command
}
