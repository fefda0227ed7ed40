//! Finds the ignored files that a build has written, and records them.
//!
//! The file system does not say who has written a file, and a user may save one while a build runs. A file that may hold a secret therefore
//! becomes an output only if two builds in a row write it with the same contents.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use model::id::Digest;

use super::{
    build_outputs::{Outputs, digest_of, is_output_directory, is_public, record, recorded},
    private_files::PrivateFiles,
    project_files::{ProjectFiles, may_be_read},
    watch_list,
};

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

#[derive(PartialEq, Eq)]
struct Ignored {
    /// The last change of the inode, and the size. A copy may keep the modification time of its original.
    stamp: (i64, i64, u64),
    /// The ignored directory that contains it.
    directory: Option<PathBuf>,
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
        let is_earlier = |path: &PathBuf, file: &Ignored| self.before.get(path) == Some(file);
        let (earlier, written): (Vec<_>, Vec<_>) =
            ignored_files(&self.directory).into_iter().partition(|(path, file)| is_earlier(path, file));
        let shared: BTreeSet<&PathBuf> = earlier.iter().filter_map(|(_, file)| file.directory.as_ref()).collect();
        for (path, file) in &written {
            let whole = file.directory.as_ref().filter(|ignored| is_output_directory(ignored));
            let Some((own, name)) = path.to_str().zip(whole.unwrap_or(path).to_str()) else { continue };
            if !self.outputs.contains(name) && !whole.map_or_else(|| is_public(path), |whole| !shared.contains(whole)) {
                let contents = digest_of(&self.directory.join(own));
                if self.doubtful.insert(own.to_owned(), contents) != Some(contents) {
                    continue;
                }
            }
            self.outputs.insert(name.to_owned());
        }
        let is_output = |name: &String| Path::new(name).ancestors().filter_map(Path::to_str).any(|above| self.outputs.contains(above));
        self.doubtful.retain(|name, _| !is_output(name) && self.directory.join(name).exists());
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

/// The ignored files that a build may have written, relative to `directory`.
pub fn ignored_names(directory: &Path) -> Vec<String> {
    ignored_files(directory).into_keys().filter_map(|path| path.into_os_string().into_string().ok()).collect()
}

/// By their paths relative to `directory`.
fn ignored_files(directory: &Path) -> BTreeMap<PathBuf, Ignored> {
    let ignored = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.ignored).unwrap_or_default();
    let mut files = BTreeMap::new();
    for top in ignored.iter().map(PathBuf::from).filter(|top| directory.join(top).is_dir() || may_be_read(&directory.join(top))) {
        for (path, file) in watch_list::walk(vec![directory.join(&top)], may_be_read) {
            let Ok(path) = path.strip_prefix(directory) else { continue };
            let stamp = (file.ctime(), file.ctime_nsec(), file.len());
            files.insert(path.to_owned(), Ignored { stamp, directory: (path != top).then(|| top.clone()) });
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
        [".gitignore", "dist/a.js", "old.js", "local.js", "uploads/a.png"].into_iter().for_each(write);
        assert_eq!(outputs_after(&[""]), "");
        let first = "dist/a.js public/a.css data/app.db data/index.json old.js local.js! saved.js! uploads/b.png!";
        assert_eq!(outputs_after(&[first, "data/index.json old.js local.js!"]), "data/index.json dist old.js public/a.css");
        assert_eq!(outputs_after(&["old.js uploads/a.png", ""]), "data/index.json dist old.js public/a.css");
        write("out/customers.csv");
        assert_eq!(outputs_after(&["data/keys.json! out/notes.txt! uploads/out/b.csv", ""]), "data/index.json dist old.js public/a.css");
        ["old.js!", "public/a.css!"].into_iter().for_each(write);
        assert_eq!(outputs_after(&["out/a.js", "out/a.js"]), "data/index.json dist out public/a.css");
    }
}
