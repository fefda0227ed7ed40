//! What Git or Docker ignores in a project.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

pub(super) struct IgnoreRules {
    root: PathBuf,
    /// Of the directories above the one that is being read, the innermost last.
    git: Vec<Gitignore>,
    docker: Gitignore,
    /// The files that Git tracks although a rule names them, and their directories.
    tracked: BTreeSet<PathBuf>,
}

impl IgnoreRules {
    /// `root` is the real path of the project.
    pub(super) fn of(root: &Path) -> Self {
        let repository = root.ancestors().find(|above| above.join(".git").exists());
        let outer = root.ancestors().skip(1).filter(|above| repository.is_some_and(|repository| above.starts_with(repository)));
        let mut git: Vec<_> = outer.map(|above| rules(above, ".gitignore", str::to_owned)).collect();
        git.extend(repository.map(|repository| rules(repository, ".git/info/exclude", str::to_owned)));
        git.reverse();
        // A project that its repository ignores as a whole is still meant to be deployed.
        if repository != Some(root) && is_ignored_by(&git, root, true) {
            git.clear();
        }
        let tracked = repository.map(|_| tracked_paths(root)).unwrap_or_default();
        Self { root: root.to_owned(), git, docker: rules(root, ".dockerignore", anchored), tracked }
    }

    /// Adds the rules of `directory`, until [`Self::leave`].
    pub(super) fn enter(&mut self, directory: &Path) {
        self.git.push(rules(directory, ".gitignore", str::to_owned));
    }

    pub(super) fn leave(&mut self) {
        self.git.pop();
    }

    /// `path` is in the directory that was entered last.
    pub(super) fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        // Unlike Git, Docker takes exceptions from an ignored directory, so its files must be judged one by one.
        let may_have_exceptions = is_directory && self.docker.num_whitelists() > 0;
        let is_in_tracked = path.parent().is_some_and(|parent| parent != self.root && self.tracked.contains(parent));
        let by_git = is_ignored_by(&self.git, path, is_directory)
            || is_in_tracked && self.git.iter().any(|rules| rules.matched_path_or_any_parents(path, is_directory).is_ignore());
        by_git && !self.tracked.contains(path)
            || !may_have_exceptions && self.docker.matched_path_or_any_parents(path, is_directory).is_ignore()
    }
}

fn is_ignored_by(git: &[Gitignore], path: &Path, is_directory: bool) -> bool {
    git.iter().rev().map(|rules| rules.matched(path, is_directory)).find(|found| !found.is_none()).is_some_and(|found| found.is_ignore())
}

/// Like Git, this skips a line that is no pattern.
fn rules(directory: &Path, file: &str, translate: fn(&str) -> String) -> Gitignore {
    let mut builder = GitignoreBuilder::new(directory);
    for line in model::syntax::text::decode_lossy(&fs::read(directory.join(file)).unwrap_or_default()).lines() {
        let _ = builder.add_line(None, &translate(line));
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}

/// A pattern of Docker always starts at the top of the project.
fn anchored(line: &str) -> String {
    let (sign, pattern) = line.trim().strip_prefix('!').map_or(("", line.trim()), |pattern| ("!", pattern));
    match pattern.trim_start_matches("./").trim_matches('/') {
        pattern if pattern.is_empty() || pattern.starts_with('#') => String::new(),
        pattern => format!("{sign}/{pattern}"),
    }
}

fn tracked_paths(root: &Path) -> BTreeSet<PathBuf> {
    // The settings of a repository can name a command to run as its monitor.
    let arguments = ["-c", "core.fsmonitor=false", "ls-files", "-z", "--cached", "--ignored", "--exclude-standard"];
    let listed = Command::new("git").args(arguments).current_dir(root).stderr(Stdio::null()).output().map(|output| output.stdout);
    let listed = String::from_utf8_lossy(&listed.unwrap_or_default()).into_owned();
    listed.split_terminator('\0').flat_map(|name| Path::new(name).ancestors()).map(|path| root.join(path)).collect()
}
