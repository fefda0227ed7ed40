//! Finds the ignored files that a build has written, and records them.
//!
//! The file system does not say who has written a file, and a user may save one while a build runs. A file that was there before therefore
//! becomes an output only if it changes in two builds in a row.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::{
    build_outputs::{Outputs, is_output_directory, record_path, recorded},
    private_files::PrivateFiles,
    project_files::{ProjectFiles, may_be_read},
    watch_list,
};

/// The ignored files of one project during its builds.
pub(super) struct OutputScan {
    directory: PathBuf,
    records: PathBuf,
    before: BTreeMap<PathBuf, Stamp>,
    /// Earlier outputs remain, because an incremental build may not touch them.
    outputs: BTreeSet<String>,
    /// The files that were there before, and have changed in one build.
    doubtful: BTreeSet<String>,
}

/// The last change of the inode and the size. A copy may keep the modification time of its original.
type Stamp = (i64, i64, u64);

impl OutputScan {
    /// Call it before a build.
    pub(super) fn begin(directory: &Path, records: &Path) -> Self {
        let (before, outputs) = (ignored_files(directory), recorded(directory, records).unwrap_or_default());
        Self { directory: directory.to_owned(), records: records.to_owned(), before, outputs, doubtful: BTreeSet::new() }
    }

    /// Call it before a second build.
    pub(super) fn restart(&mut self) {
        self.before = ignored_files(&self.directory);
    }

    /// Call it after each build.
    pub(super) fn observe(&mut self) {
        for (path, _) in ignored_files(&self.directory).into_iter().filter(|(path, stamp)| self.before.get(path) != Some(stamp)) {
            let whole = path.ancestors().skip(1).find(|above| is_output_directory(above));
            let Some(name) = whole.unwrap_or(&path).to_str() else { continue };
            if whole.is_some() || !self.before.contains_key(&path) || self.outputs.contains(name) || self.doubtful.remove(name) {
                self.outputs.insert(name.to_owned());
            } else {
                self.doubtful.insert(name.to_owned());
            }
        }
    }

    /// The files that either the build or somebody else has changed.
    pub(super) fn doubtful(&self) -> impl Iterator<Item = &str> {
        self.doubtful.iter().map(String::as_str)
    }

    pub(super) fn record(mut self) -> io::Result<()> {
        self.outputs.retain(|name| self.directory.join(name).exists());
        fs::create_dir_all(&self.records)?;
        atomic_file::write(&record_path(&self.directory, &self.records)?, &serde_json::to_vec(&self.outputs)?)
    }
}

/// By their paths relative to `directory`.
fn ignored_files(directory: &Path) -> BTreeMap<PathBuf, Stamp> {
    let ignored = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.ignored).unwrap_or_default();
    let files = watch_list::walk(ignored.iter().map(|name| directory.join(name)).collect(), may_be_read).into_iter();
    files
        .filter_map(|(path, file)| Some((path.strip_prefix(directory).ok()?.to_owned(), (file.ctime(), file.ctime_nsec(), file.len()))))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_output_is_what_a_build_has_written() {
        let (project, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str| {
            fs::create_dir_all(project.path().join(name).parent().unwrap()).unwrap();
            let mut file = fs::File::options().create(true).append(true).open(project.path().join(name)).unwrap();
            file.write_all(b"dist\ndata\nuploads\n*.css\nlocal.json\n").unwrap();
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
        [".gitignore", "dist/a.js", "old.css", "local.json", "uploads/a.png"].into_iter().for_each(write);
        assert_eq!(outputs_after(&[""]), "");
        let first = "dist/a.js public/a.css public/a.html data/app.db data/index.json old.css local.json";
        assert_eq!(outputs_after(&[first, "old.css"]), "data/index.json dist old.css public/a.css");
        assert_eq!(outputs_after(&["old.css uploads/a.png", ""]), "data/index.json dist old.css public/a.css");
    }
}
