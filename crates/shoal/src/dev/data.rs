//! The data directory of a project: `--fresh` deletes it, and a .gitignore keeps it out of git.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use cli::failure::{Exit, Failure};
use model::{Code, problem::Problem};

/// Deletes `directory` if it is a data directory without a running node.
///
/// # Errors
/// E0602 when a node uses it; a directory with other contents.
pub fn wipe(directory: &Path) -> Result<(), Failure> {
    let shown = directory.display();
    let failed = |error: io::Error| Failure::new(Exit::Error, format!("cannot empty {shown}: {error}"), "");
    let is_empty = match fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error)),
    };
    if is_empty {
        return Ok(());
    }
    if !directory.join("format").is_file() {
        let help = "choose another directory with --data-dir, or empty it yourself";
        return Err(Failure::new(Exit::Error, format!("{shown} is not a data directory of shoal, so --fresh does not delete it"), help));
    }
    let lock = fs::OpenOptions::new().create(true).truncate(false).write(true).open(directory.join("lock")).map_err(failed)?;
    if rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        let problem = Problem::new(Code::E0602, format!("a node runs on {shown}, so --fresh does not delete it"));
        return Err(Failure::from_problem(problem.help("stop it first, or name another directory with --data-dir")));
    }
    remove_format_last(directory).map_err(failed)
}

/// After an interruption, `format` still identifies the rest as a data directory. Like `remove_dir_all`, it follows no link.
fn remove_format_last(directory: &Path) -> io::Result<()> {
    if !directory.is_symlink() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != "format" {
                fs::remove_file(entry.path())?;
            }
        }
    }
    fs::remove_dir_all(directory)
}

/// Writes a .gitignore, because the directory contains private keys and the cluster log. An existing file is kept.
pub fn hide_from_git(directory: &Path) -> io::Result<()> {
    let file = fs::OpenOptions::new().write(true).create_new(true).open(directory.join(".gitignore"));
    match file {
        Ok(mut file) => file.write_all(b"*\n"),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_gitignore_into_data_directory() {
        let data = tempfile::tempdir().expect("a temporary directory");
        let ignored = || fs::read_to_string(data.path().join(".gitignore")).expect("it is there");
        hide_from_git(data.path()).expect("a directory that was there before");
        assert_eq!(ignored(), "*\n");
        fs::write(data.path().join(".gitignore"), "*\n!notes\n").expect("written");
        hide_from_git(data.path()).expect("a file that is there");
        assert_eq!(ignored(), "*\n!notes\n", "an existing file stays");
        assert!(hide_from_git(&data.path().join("none")).is_err());
    }

    #[test]
    fn only_an_idle_data_directory_is_removed() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let data = root.path().join("data");
        assert!(wipe(&data).is_ok(), "a missing directory is empty");
        fs::create_dir(&data).expect("made");
        assert!(wipe(&data).is_ok());
        fs::write(data.join("thesis.txt"), "years").expect("written");
        assert!(wipe(&data).is_err() && data.join("thesis.txt").is_file());
        fs::write(data.join("format"), "1").expect("written");
        let lock = fs::File::create(data.join("lock")).expect("made");
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).expect("free");
        let failure = wipe(&data).expect_err("a node runs");
        assert!(failure.render(false).contains("E0602"));
        // Closing the file does not release the lock: a process started by another test may have inherited it.
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::Unlock).expect("unlocked");
        assert!(wipe(&data).is_ok() && !data.exists());
    }
}
