//! Finds the ignored files that a build has written, and records them.
//!
//! The file system does not say who has written a file, and a user may save one while a build runs. A file therefore becomes an output
//! only if two builds in a row write it. Incremental builds write a file once, so the second build runs without the new files of the first.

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
    set_aside::{self, SetAside},
    watch_list,
};

/// Bundlers give such files new names in each build. In a directory that has only outputs, they need no second build.
const BUNDLE_EXTENSIONS: [&str; 3] = ["css", "js", "map"];

/// The ignored files of one project during its builds.
pub(super) struct OutputScan {
    directory: PathBuf,
    records: PathBuf,
    before: BTreeMap<PathBuf, Ignored>,
    /// Earlier outputs remain, because an incremental build may not touch them.
    outputs: BTreeSet<String>,
    /// The files that have changed in one build.
    doubtful: BTreeSet<String>,
    /// The doubtful files that did not exist before that build.
    created: BTreeSet<String>,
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
        set_aside::restore(directory);
        let (before, outputs) = (ignored_files(directory), recorded(directory, records).unwrap_or_default());
        Self {
            directory: directory.to_owned(),
            records: records.to_owned(),
            before,
            outputs,
            doubtful: BTreeSet::new(),
            created: BTreeSet::new(),
        }
    }

    /// Call it before a second build, and drop the result after [`Self::observe`].
    pub(super) fn restart(&mut self) -> SetAside {
        let absent = SetAside::new(&self.directory, std::mem::take(&mut self.created));
        self.before = ignored_files(&self.directory);
        absent
    }

    /// Call it after each build.
    pub(super) fn observe(&mut self) {
        let others = self.before.iter().filter(|(path, _)| path.to_str().is_none_or(|name| !self.outputs.contains(name)));
        let mut of_builds: BTreeSet<&PathBuf> = self.before.values().filter_map(|file| file.directory.as_ref()).collect();
        others.filter_map(|(_, file)| file.directory.as_ref()).for_each(|shared| _ = of_builds.remove(shared));
        for (path, file) in ignored_files(&self.directory).into_iter().filter(|(path, file)| self.before.get(path) != Some(file)) {
            let is_bundle = path.extension().is_some_and(|own| BUNDLE_EXTENSIONS.iter().any(|known| own == *known))
                && file.directory.is_some_and(|directory| of_builds.contains(&directory));
            let whole = path.ancestors().skip(1).find(|above| is_output_directory(above));
            let Some(name) = whole.unwrap_or(&path).to_str() else { continue };
            if whole.is_some() || is_bundle || self.outputs.contains(name) || self.doubtful.remove(name) {
                self.outputs.insert(name.to_owned());
            } else {
                self.doubtful.insert(name.to_owned());
                self.created.extend((!self.before.contains_key(&path)).then(|| name.to_owned()));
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
fn ignored_files(directory: &Path) -> BTreeMap<PathBuf, Ignored> {
    let ignored = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.ignored).unwrap_or_default();
    let mut files = BTreeMap::new();
    for top in ignored.iter().map(PathBuf::from) {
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
            file.write_all(b"dist\ndata\nprivate\nuploads\n*.css\nlocal.json\nsaved.json\n").unwrap();
        };
        // A name with `?` is written only if it is missing, as an incremental build does.
        let build = |written: &str| {
            let is_due = |name: &&str| name.strip_suffix('?').is_none_or(|name| !project.path().join(name).exists());
            written.split_whitespace().filter(is_due).for_each(|name| write(name.trim_end_matches('?')));
        };
        let outputs_after = |built: &str, saved: &str| {
            let mut scan = OutputScan::begin(project.path(), records.path());
            [built, saved].into_iter().for_each(build);
            scan.observe();
            if scan.doubtful().next().is_some() {
                let _absent = scan.restart();
                build(built);
                scan.observe();
            }
            scan.record().unwrap();
            assert!(saved.split_whitespace().all(|name| project.path().join(name).is_file()), "{saved}");
            Vec::from_iter(recorded(project.path(), records.path()).unwrap()).join(" ")
        };
        [".gitignore", "dist/a.js", "old.css", "local.json", "uploads/a.png"].into_iter().for_each(write);
        assert_eq!(outputs_after("", ""), "");
        let built = "dist/a.js public/a.css? public/a.html data/app.db data/index.json? old.css";
        let outputs = "data/index.json dist old.css public/a.css";
        assert_eq!(outputs_after(built, "local.json saved.json saved.css uploads/b.js private/key.js"), outputs);
        assert_eq!(outputs_after("old.css", "uploads/a.png"), outputs);
        assert_eq!(outputs_after("data/b1.js?", "data/customers.csv"), format!("data/b1.js {outputs}"));
    }
}
