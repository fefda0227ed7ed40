//! Finds the ignored files that a build has written, and records them.
//!
//! The file system does not say who has written a file, and a user may save one while a build runs. A file therefore becomes an output
//! only if it changes in two builds in a row. Incremental builds write a file once, so a new file counts at once where only builds put one.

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

/// Stylesheets, scripts, source maps and translations.
const GENERATED_EXTENSIONS: [&str; 4] = ["css", "js", "map", "mo"];

/// The ignored files of one project during its builds.
pub(super) struct OutputScan {
    directory: PathBuf,
    records: PathBuf,
    before: BTreeMap<PathBuf, Ignored>,
    /// Earlier outputs remain, because an incremental build may not touch them.
    outputs: BTreeSet<String>,
    /// The files that have changed in one build.
    doubtful: BTreeSet<String>,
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
        Self { directory: directory.to_owned(), records: records.to_owned(), before, outputs, doubtful: BTreeSet::new() }
    }

    /// Call it before a second build.
    pub(super) fn restart(&mut self) {
        self.before = ignored_files(&self.directory);
    }

    /// Call it after each build.
    pub(super) fn observe(&mut self) {
        let others = self.before.iter().filter(|(path, _)| path.to_str().is_none_or(|name| !self.outputs.contains(name)));
        let shared: BTreeSet<&PathBuf> = others.filter_map(|(_, file)| file.directory.as_ref()).collect();
        for (path, file) in ignored_files(&self.directory).into_iter().filter(|(path, file)| self.before.get(path) != Some(file)) {
            let is_generated = match &file.directory {
                Some(directory) => !shared.contains(directory),
                None => path.extension().is_some_and(|own| GENERATED_EXTENSIONS.iter().any(|known| own == *known)),
            };
            let is_new_output = is_generated && !self.before.contains_key(&path);
            let whole = file.directory.as_deref().filter(|ignored| is_output_directory(ignored));
            let Some(name) = whole.unwrap_or(&path).to_str() else { continue };
            if whole.is_some() || is_new_output || self.outputs.contains(name) || self.doubtful.remove(name) {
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
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_output_is_what_a_build_has_written() {
        let (project, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str| {
            fs::create_dir_all(project.path().join(name).parent().unwrap()).unwrap();
            let mut file = fs::File::options().create(true).append(true).open(project.path().join(name)).unwrap();
            file.write_all(b"dist\ndata\nuploads\n*.css\nlocal.json\nsaved.json\n").unwrap();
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
        let first = "dist/a.js public/a.css public/a.html data/app.db data/index.json old.css local.json saved.json uploads/b.png";
        assert_eq!(outputs_after(&[first, "old.css"]), "data/index.json dist old.css public/a.css");
        assert_eq!(outputs_after(&["old.css uploads/a.png", ""]), "data/index.json dist old.css public/a.css");
        assert_eq!(outputs_after(&["data/more.json"]), "data/index.json data/more.json dist old.css public/a.css");
        assert_eq!(outputs_after(&["uploads/out/b.csv", ""]), "data/index.json data/more.json dist old.css public/a.css");
    }
}
