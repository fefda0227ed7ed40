//! Unpacks the JavaScript toolchain, which the program carries, into the user's cache, and installs the packages that it needs.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use model::id::Digest;

use crate::{
    failure::{Exit, Failure},
    terminal::Terminal,
};

pub const NODE_ADVICE: &str =
    "Node.js 20 or later with npm is needed: `brew install node`, `sudo apt install nodejs npm`, or see https://nodejs.org";

const NODE_VERSION_MIN: u32 = 20;

/// A path and its content.
type Carried = (&'static str, &'static [u8]);

const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/javascript.rs"));
const ENGINE: Carried = ("engine.wasm.gz", include_bytes!("../embedded/javascript.wasm.gz"));

/// The script that builds a component.
pub fn javascript(terminal: &Terminal) -> Result<PathBuf, Failure> {
    let said = Command::new("node").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let version = String::from_utf8_lossy(&said).split(['v', '.']).nth(1).and_then(|major| major.parse().ok());
    if version < Some(NODE_VERSION_MIN) || !is_installed("npm") {
        return Err(Failure::new(Exit::Error, "JavaScript cannot be built on this machine", NODE_ADVICE));
    }
    let cache = registry::cache_directory()
        .ok_or_else(|| Failure::new(Exit::Error, "there is no cache directory", "set HOME or XDG_CACHE_HOME"))?;
    // The packages change less often than the sources, which find them in their parent directory.
    let lists: Vec<Carried> = SOURCES.iter().copied().filter(|(name, _)| name.starts_with("package")).collect();
    let packages = prepare(&cache.join("toolchains/javascript"), &lists, |directory| {
        terminal.hint("installing the tools for JavaScript from npm, once");
        npm(directory, &["ci", "--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund"])
    })?;
    let tools = prepare(&packages, &[SOURCES, &[ENGINE]].concat(), |directory| npm(directory, &["run", "--silent", "setup"]))?;
    Ok(tools.join("dist/componentize.js"))
}

pub fn is_installed(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|directory| directory.join(program).is_file()))
}

/// A directory below `parent` with `files`, in which `set_up` has succeeded. It is named by their content.
fn prepare(parent: &Path, files: &[Carried], set_up: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<PathBuf> {
    let parts: Vec<&[u8]> = files.iter().flat_map(|(name, content)| [name.as_bytes(), content]).collect();
    let directory = parent.join(Digest::of(&parts.concat()).short());
    let done = directory.join("ready");
    let fill = || {
        fs::create_dir_all(&directory)?;
        let turn = File::create(directory.join("lock"))?;
        turn.lock()?;
        if !done.exists() {
            for (path, content) in files.iter().map(|(name, content)| (directory.join(name), content)) {
                fs::create_dir_all(path.parent().unwrap_or(&directory))?;
                fs::write(path, content)?;
            }
            set_up(&directory)?;
            fs::write(&done, "")?;
        }
        anyhow::Ok(())
    };
    fill().with_context(|| format!("preparing the tools in {}", directory.display()))?;
    Ok(directory)
}

fn npm(directory: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let status = Command::new("npm").args(arguments).current_dir(directory).stdin(Stdio::null()).stdout(io::stderr()).status()?;
    ensure!(status.success(), "`npm {}` failed ({status})", arguments.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_set_up_once_for_their_content_and_again_after_a_failure() {
        let cache = tempfile::tempdir().unwrap();
        let attempt = |content: &'static [u8], works: bool| {
            prepare(cache.path(), &[("a/b", content)], |_| if works { Ok(()) } else { Err(anyhow::anyhow!("offline")) }).ok()
        };
        assert_eq!([attempt(b"one", false), attempt(b"one", false)], [None, None]);
        let ready = attempt(b"one", true).unwrap();
        assert_eq!(fs::read(ready.join("a/b")).unwrap(), b"one");
        assert_eq!([attempt(b"one", false), attempt(b"two", false)], [Some(ready), None]);
    }
}
