//! The toolchain for Python: a virtual environment with the tools, and the engine that they build once.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use super::cache::{Carried, cache_of, prepare, run};
use crate::{error::Error, progress::Progress};

pub const ADVICE: &str =
    "Python 3.10 or later with venv is needed: `brew install python`, `sudo apt install python3-venv`, or see https://www.python.org";

const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/python.rs"));
const MODULES: Carried = ("modules.tar.gz", include_bytes!("../../cli/embedded/python-modules.tar.gz"));

/// What the world of the engine includes.
const WASI: &[Carried] = &[
    ("wit/deps/cli.wit", include_bytes!("../../../wit/0.2/deps/cli.wit")),
    ("wit/deps/clocks.wit", include_bytes!("../../../wit/0.2/deps/clocks.wit")),
    ("wit/deps/filesystem.wit", include_bytes!("../../../wit/0.2/deps/filesystem.wit")),
    ("wit/deps/http.wit", include_bytes!("../../../wit/0.2/deps/http.wit")),
    ("wit/deps/io.wit", include_bytes!("../../../wit/0.2/deps/io.wit")),
    ("wit/deps/random.wit", include_bytes!("../../../wit/0.2/deps/random.wit")),
    ("wit/deps/sockets.wit", include_bytes!("../../../wit/0.2/deps/sockets.wit")),
];

/// The command that builds a component. It takes the arguments of `shoal componentize` as JSON.
pub fn builder(progress: Progress<'_>) -> Result<Command, Error> {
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
        return Err(Error::new("Python cannot be built on this machine", ADVICE));
    }
    let packages = packages?;
    let tools = prepare(&packages, &[SOURCES, WASI, &[MODULES]].concat(), |directory| {
        progress("preparing the engine for Python, once; it takes a minute or two");
        run(python(&packages).arg(directory.join("builder")).arg("--set-up"))
    })?;
    let mut builder = python(&packages);
    builder.arg(tools.join("builder"));
    Ok(builder)
}

/// The interpreter of the tools. It ignores `PYTHONPATH` and the like, which are meant for the project.
fn python(packages: &Path) -> Command {
    let mut command = Command::new(packages.join("venv/bin/python"));
    command.args(["-E", "-s"]);
    command
}
