//! Takes files out of a project during one build, and puts them back. If the process is killed, the next build does that.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::watch_list;

/// In the project, so that a file moves by renaming.
const DIRECTORY: &str = ".shoal-aside";

/// Dropping it puts the files back.
pub(super) struct SetAside(PathBuf);

impl SetAside {
    /// A file that cannot be moved stays where it is.
    pub(super) fn new(project: &Path, names: impl IntoIterator<Item = String>) -> Self {
        let aside = project.join(DIRECTORY);
        // A relative link would lead nowhere.
        for name in names.into_iter().filter(|name| !project.join(name).is_symlink()) {
            let _ = rename(&project.join(&name), &aside.join("files").join(&name));
        }
        // Some builds read every file that Git does not ignore.
        let _ = fs::write(aside.join(".gitignore"), "*\n");
        Self(project.to_owned())
    }
}

impl Drop for SetAside {
    fn drop(&mut self) {
        restore(&self.0);
    }
}

/// Puts back the files that were set aside, except those that have been written again.
pub(super) fn restore(project: &Path) {
    let aside = project.join(DIRECTORY);
    let files = aside.join("files");
    let waiting = || watch_list::walk(vec![files.clone()], |_| true).into_keys();
    for path in waiting() {
        let original = project.join(path.strip_prefix(&files).unwrap_or(&path));
        let _ = if original.exists() { fs::remove_file(&path) } else { rename(&path, &original) };
    }
    if waiting().next().is_none() {
        let _ = fs::remove_dir_all(aside);
    }
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::rename(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_return_also_after_a_kill_and_never_replace_a_newer_file() {
        let project = tempfile::tempdir().unwrap();
        let (names, at) = (["data/saved.csv", "built.css"], |name: &str| project.path().join(name));
        fs::create_dir(at("data")).unwrap();
        names.iter().for_each(|name| fs::write(at(name), "first").unwrap());
        let killed = std::mem::ManuallyDrop::new(SetAside::new(project.path(), names.map(str::to_owned)));
        assert!(names.iter().all(|name| !at(name).exists()));
        fs::remove_dir(at("data")).and_then(|()| fs::write(at("built.css"), "second")).unwrap();
        restore(&killed.0);
        assert_eq!(names.map(|name| fs::read_to_string(at(name)).unwrap()), ["first", "second"]);
        assert!(!at(DIRECTORY).exists());
    }
}
