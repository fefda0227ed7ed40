//! Finds the ignored files that a build has written, and records them.
//!
//! The file system does not say who has written a file, and a user may save one while a build runs. A file that may hold a secret therefore
//! becomes an output only if two builds in a row write it with the same contents. In an output directory, it suffices that a build
//! writes code there too.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use model::id::Digest;

use super::{
    build_outputs::{Outputs, digest_of, is_code, is_output_directory, is_public, record, recorded},
    private_files::PrivateFiles,
    project_files::{ProjectFiles, may_be_read},
    watch_list,
};

/// The output directory of a JavaScript package, by a convention that its other names lack.
const BUNDLE_DIRECTORY: &str = "dist";

/// The ignored files of one project during its builds.
pub(super) struct OutputScan {
    directory: PathBuf,
    records: PathBuf,
    before: BTreeMap<PathBuf, Ignored>,
    /// Earlier outputs remain, because an incremental build may not touch them.
    outputs: BTreeSet<String>,
    /// The files that have changed in one build, with their contents.
    doubtful: BTreeMap<String, Option<Digest>>,
}

struct Ignored {
    stamp: Stamp,
    /// The last change of the inode. It follows a copy that keeps the time of its original, but also `chmod`.
    touched_at: (i64, i64),
    /// The ignored directory that contains it, if that has the name of an output directory.
    output_directory: Option<String>,
}

/// What changes when a file is written or replaced.
#[derive(PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    created_at: Option<SystemTime>,
    modified_at: Option<SystemTime>,
}

impl OutputScan {
    /// Call it before a build.
    pub(super) fn begin(directory: &Path, records: &Path) -> Self {
        let (before, outputs) = (ignored_files(directory), recorded(directory, records).unwrap_or_default());
        Self { directory: directory.to_owned(), records: records.to_owned(), before, outputs, doubtful: BTreeMap::new() }
    }

    /// Call it before a second build.
    pub(super) fn restart(&mut self) {
        self.before = ignored_files(&self.directory);
    }

    /// Call it after each build.
    pub(super) fn observe(&mut self) {
        let mut written = ignored_files(&self.directory);
        // A bundler writes nothing if a build by hand has left its outputs up to date.
        let is_bundle = |(path, file): (&PathBuf, &Ignored)| is_code(path) && file.output_directory.as_deref() == Some(BUNDLE_DIRECTORY);
        if self.directory.join("package.json").is_file() && written.iter().any(is_bundle) {
            self.outputs.insert(BUNDLE_DIRECTORY.to_owned());
        }
        written.retain(|path, file| {
            let is_doubtful = path.to_str().is_some_and(|name| self.doubtful.contains_key(name));
            self.before.get(path).is_none_or(|before| before.stamp != file.stamp || is_doubtful && before.touched_at != file.touched_at)
        });
        let with_code = written.iter().filter(|(path, _)| is_code(path));
        self.outputs.extend(with_code.filter_map(|(_, file)| file.output_directory.clone()));
        for (path, file) in &written {
            let Some(name) = path.to_str() else { continue };
            let is_expected = self.outputs.contains(file.output_directory.as_deref().unwrap_or(name));
            if !is_expected && !is_public(path) {
                let contents = digest_of(&self.directory.join(name));
                if self.doubtful.insert(name.to_owned(), contents) != Some(contents) {
                    continue;
                }
            }
            self.outputs.extend(file.output_directory.iter().cloned().chain([name.to_owned()]));
        }
        self.doubtful.retain(|name, _| !self.outputs.contains(name) && self.directory.join(name).exists());
    }

    /// The files that either the build or somebody else has changed.
    pub(super) fn doubtful(&self) -> impl Iterator<Item = &str> {
        self.doubtful.keys().map(String::as_str)
    }

    pub(super) fn record(mut self) -> io::Result<()> {
        self.outputs.retain(|name| self.directory.join(name).exists());
        record(&self.directory, &self.records, &self.outputs)
    }
}

/// The files that the project gets only because they are in an output directory, although no recorded build has left them there.
/// Somebody may have saved them, or has built by hand.
pub(super) fn unexplained(directory: &Path, outputs: &Outputs, private: &PrivateFiles) -> Vec<String> {
    let root = directory.canonicalize().unwrap_or_default();
    let targets = |outputs: &Outputs| -> BTreeSet<String> {
        let files = ProjectFiles::list(directory, outputs, private).map(|found| found.files).unwrap_or_default();
        files.iter().filter_map(|(_, path)| Some(path.canonicalize().ok()?.strip_prefix(&root).ok()?.to_str()?.to_owned())).collect()
    };
    let added = &targets(outputs) - &targets(&Outputs::NONE);
    added.into_iter().filter(|name| !is_public(Path::new(name)) && !outputs.contains(name, false)).collect()
}

/// The ignored files that a build may have written, relative to `directory`.
pub fn ignored_names(directory: &Path) -> Vec<String> {
    ignored_files(directory).into_keys().filter_map(|path| path.into_os_string().into_string().ok()).collect()
}

/// By their paths relative to `directory`.
fn ignored_files(directory: &Path) -> BTreeMap<PathBuf, Ignored> {
    let ignored = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.ignored).unwrap_or_default();
    let mut files = BTreeMap::new();
    for name in ignored {
        let top = directory.join(&name);
        let output_directory = (top.is_dir() && is_output_directory(&top)).then_some(name);
        let is_followed = |path: &Path| may_be_read(path, output_directory.is_some());
        for (path, file) in watch_list::walk(Vec::from_iter(is_followed(&top).then_some(top)), is_followed) {
            let Ok(path) = path.strip_prefix(directory) else { continue };
            let stamp = Stamp { inode: file.ino(), bytes: file.len(), created_at: file.created().ok(), modified_at: file.modified().ok() };
            files.insert(
                path.to_owned(),
                Ignored { stamp, touched_at: (file.ctime(), file.ctime_nsec()), output_directory: output_directory.clone() },
            );
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_output_is_what_a_build_has_written() {
        let (project, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        // A person saves the names that end with `!`, with other contents each time.
        let write = |word: &str| {
            let path = project.path().join(word.trim_end_matches('!'));
            let earlier = if word.ends_with('!') { fs::read_to_string(&path).unwrap_or_default() } else { String::new() };
            let (stamp, contents) = (
                || fs::metadata(&path).ok().map(|file| (file.ctime(), file.ctime_nsec())),
                earlier + "dist\nout\ndata\nuploads\n*.css\n*.js\n",
            );
            let before = stamp();
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            // The clock of a file system is coarse.
            while stamp() == before {
                fs::write(&path, &contents).unwrap();
            }
        };
        let outputs_after = |builds: &[&str]| {
            let mut scan = OutputScan::begin(project.path(), records.path());
            for written in builds {
                scan.restart();
                written.split_whitespace().for_each(write);
                scan.observe();
            }
            scan.record().unwrap();
            Vec::from_iter(recorded(project.path(), records.path()).unwrap()).join(" ")
        };
        let unexplained_now =
            || unexplained(project.path(), &Outputs::Recorded(recorded(project.path(), records.path()).unwrap()), &PrivateFiles::default());
        [".gitignore", "dist/a.js", "dist/old.js", "old.js", "local.js", "uploads/a.png"].into_iter().for_each(write);
        assert_eq!(outputs_after(&[""]), "");
        let first = "dist/a.js dist/a.png public/a.css data/app.db data/index.json old.js local.js! saved.js! uploads/b.png!";
        let built = "data/index.json dist dist/a.js dist/a.png old.js public/a.css";
        assert_eq!(outputs_after(&[first, "data/index.json old.js local.js!"]), built);
        assert_eq!(outputs_after(&["old.js uploads/a.png", ""]), built);
        assert_eq!(outputs_after(&["data/keys.json! out/notes.txt! uploads/out/b.js", ""]), built);
        assert_eq!(unexplained_now(), ["dist/old.js"]);
        fs::remove_file(project.path().join("dist/old.js")).unwrap();
        assert_eq!(unexplained_now(), [""; 0]);

        ["old.js!", "public/a.css!", "dist/a.js!", "dist/a.png!", "dist/backup.tar", "dist/secrets.json"].into_iter().for_each(write);
        std::os::unix::fs::symlink("../data/index.json", project.path().join("dist/index.json")).unwrap();
        assert_eq!(outputs_after(&["dist/b.png out/a.js"]), "data/index.json dist dist/b.png out out/a.js public/a.css");
        let mut scan = OutputScan::begin(project.path(), records.path());
        fs::set_permissions(project.path().join("dist/a.png"), std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        scan.observe();
        scan.record().unwrap();
        assert_eq!(unexplained_now(), ["dist/a.js", "dist/a.png", "dist/backup.tar", "out/notes.txt"]);
        assert_eq!(
            unexplained(project.path(), &Outputs::Conventional, &PrivateFiles::default()),
            ["dist/a.js", "dist/a.png", "dist/b.png", "dist/backup.tar", "out/a.js", "out/notes.txt"]
        );

        fs::remove_dir_all(records.path()).unwrap();
        write("package.json");
        assert_eq!(outputs_after(&[""]), "dist");
    }
}
