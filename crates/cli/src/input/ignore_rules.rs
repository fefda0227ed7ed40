//! What Git or Docker ignores in a project.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};

use super::docker_rules::DockerRules;

pub(super) struct IgnoreRules {
    root: PathBuf,
    /// The rules from outside the project, the strongest first.
    outer: Vec<Gitignore>,
    /// The `.gitignore` of each directory of the project that has been asked about.
    inner: BTreeMap<PathBuf, Gitignore>,
    docker: DockerRules,
    /// The files that Git tracks, and their directories.
    tracked: BTreeSet<PathBuf>,
}

impl IgnoreRules {
    /// `root` is the real path of the project.
    pub(super) fn of(root: &Path) -> Self {
        let (mut outer, mut tracked) = (Vec::new(), BTreeSet::new());
        if let Some(repository) = root.ancestors().find(|above| above.join(".git").exists()) {
            let above = root.ancestors().skip(1).filter(|above| above.starts_with(repository));
            outer.extend(above.map(|above| rules(above, &above.join(".gitignore"))));
            // A worktree shares this file with its repository.
            let shared = git(root, &["rev-parse", "--git-path", "info/exclude"]);
            let exclude = shared.map_or_else(|| repository.join(".git/info/exclude"), |path| root.join(path.trim_end()));
            outer.extend([exclude].into_iter().chain(gitconfig_excludes_path()).map(|file| rules(repository, &file)));
            // A project that its repository ignores as a whole is still meant to be deployed.
            if repository != root && is_ignored_by(&outer, root, true) {
                outer.clear();
            }
            let listed = git(root, &["ls-files", "-z", "--recurse-submodules"]).unwrap_or_default();
            tracked.extend(listed.split_terminator('\0').flat_map(|name| Path::new(name).ancestors()).map(|path| root.join(path)));
        }
        Self { root: root.to_owned(), outer, inner: BTreeMap::new(), docker: DockerRules::of(root), tracked }
    }

    /// `path` is inside the project. A directory is not ignored if something in it may be wanted.
    pub(super) fn ignores(&mut self, path: &Path, is_directory: bool) -> bool {
        let name = path.strip_prefix(&self.root).expect("the path is inside the project");
        self.docker.excludes(name, is_directory) || !self.is_tracked(path) && self.has_git_rule(path, is_directory)
    }

    pub(super) fn is_tracked(&self, path: &Path) -> bool {
        self.tracked.contains(path)
    }

    /// As in Git, no exception applies below an ignored directory.
    fn has_git_rule(&mut self, path: &Path, is_directory: bool) -> bool {
        let above: Vec<&Path> = path.ancestors().skip(1).take_while(|above| above.starts_with(&self.root)).collect();
        for directory in &above {
            if !self.inner.contains_key(*directory) {
                self.inner.insert((*directory).to_owned(), rules(directory, &directory.join(".gitignore")));
            }
        }
        path.ancestors().take(above.len()).enumerate().any(|(level, entry)| {
            let applicable = above[level..].iter().map(|directory| &self.inner[*directory]).chain(&self.outer);
            is_ignored_by(applicable, entry, is_directory || level > 0)
        })
    }
}

/// The first of `git` that has a rule for `path` decides.
fn is_ignored_by<'a>(git: impl IntoIterator<Item = &'a Gitignore>, path: &Path, is_directory: bool) -> bool {
    git.into_iter().map(|rules| rules.matched(path, is_directory)).find(|found| !found.is_none()).is_some_and(|found| found.is_ignore())
}

/// The patterns in `file`, relative to `directory`. Like Git, this skips a line that is no pattern.
fn rules(directory: &Path, file: &Path) -> Gitignore {
    let mut builder = GitignoreBuilder::new(directory);
    for line in model::syntax::text::decode_lossy(&fs::read(file).unwrap_or_default()).lines() {
        let _ = builder.add_line(None, line);
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}

fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    // The settings of a repository can name a command to run as its monitor.
    let mut command = Command::new("git");
    let output = command.args(["-c", "core.fsmonitor=false"]).args(arguments).current_dir(directory).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
