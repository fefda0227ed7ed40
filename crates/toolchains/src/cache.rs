//! Unpacks files that the program carries into the user's cache, and runs the tools that set them up.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use model::id::Digest;

use crate::error::Error;

/// A path and its content.
pub type Carried = (&'static str, &'static [u8]);

pub fn is_installed(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|directory| directory.join(program).is_file()))
}

/// Where the tools of `language` are kept.
pub fn cache_of(language: &str) -> Result<PathBuf, Error> {
    Ok(user_cache()?.join("toolchains").join(language))
}

pub fn user_cache() -> Result<PathBuf, Error> {
    registry::cache_directory().ok_or_else(|| Error::new("there is no cache directory", "set HOME or XDG_CACHE_HOME"))
}

pub fn digest_of(files: &[(&str, &[u8])]) -> Digest {
    let parts: Vec<&[u8]> = files.iter().flat_map(|(name, content)| [name.as_bytes(), content]).collect();
    Digest::of(&parts.concat())
}

/// A directory below `parent` with `files`, in which `set_up` has succeeded. It is named by their content.
pub fn prepare(parent: &Path, files: &[(&str, &[u8])], set_up: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<PathBuf> {
    let directory = parent.join(digest_of(files).short());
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

/// Runs a tool whose output is for the user.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let words: Vec<_> = [command.get_program()].into_iter().chain(command.get_args()).map(|word| word.to_string_lossy()).collect();
    let line = words.join(" ");
    let status = command.stdin(Stdio::null()).stdout(io::stderr()).status().with_context(|| format!("starting `{line}`"))?;
    ensure!(status.success(), "`{line}` failed ({status})");
    Ok(())
}

/// Writes a component. `shoal dev` must never read half of it.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(&partial, content)?;
    fs::rename(partial, path)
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
