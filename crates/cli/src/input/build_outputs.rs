//! Remembers which of a project's ignored files its builds have produced. They belong to the project's `files`.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use model::{app::Component, id::Digest};

use super::{
    private_files::PrivateFiles,
    project_files::{ProjectFiles, may_be_read},
    watch_list,
};

/// The clock of file times lags by up to one tick of the kernel.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// Such a directory has only outputs, and an incremental build does not write all of them. Any other ignored directory may also have
/// data or secrets.
const OUTPUT_DIRECTORIES: [&str; 4] = ["dist", "build", "out", "_site"];

#[derive(Debug)]
pub(super) enum Outputs {
    /// Files and directories, relative to the project.
    Recorded(BTreeSet<String>),
    /// A build on another machine leaves no record here.
    Conventional,
}

impl Outputs {
    pub(super) const NONE: Self = Self::Recorded(BTreeSet::new());

    /// `records` is the directory of the build records.
    pub(super) fn of(component: &Component, directory: &Path, records: Option<&Path>) -> Self {
        let unrecorded = if component.build.is_some() { Self::Conventional } else { Self::NONE };
        records.and_then(|records| recorded(directory, records)).map_or(unrecorded, Self::Recorded)
    }

    pub(super) fn contains(&self, name: &str, is_directory: bool) -> bool {
        match self {
            Self::Recorded(names) => names.contains(name),
            Self::Conventional => is_directory && is_output_directory(Path::new(name)),
        }
    }

    pub(super) fn has_any_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        matches!(self, Self::Recorded(names) if names.range(prefix.clone()..).next().is_some_and(|name| name.starts_with(&prefix)))
    }
}

/// Call it after a build that began at `start`. Earlier outputs remain, because an incremental build may not touch them.
pub(super) fn record(directory: &Path, start: SystemTime, records: &Path) -> io::Result<()> {
    let ignored = ProjectFiles::list(directory, &Outputs::NONE, &PrivateFiles::default()).map(|found| found.ignored).unwrap_or_default();
    let mut outputs = recorded(directory, records).unwrap_or_default();
    outputs.retain(|name| directory.join(name).exists());
    for (path, file) in watch_list::walk(ignored.iter().map(|name| directory.join(name)).collect(), may_be_read) {
        // A copy may keep the modification time of its original, so this asks for the time of the last change of the inode.
        let changed = UNIX_EPOCH + Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec().unsigned_abs() as u32);
        let name = path.strip_prefix(directory).ok().filter(|_| changed >= start - CLOCK_TICK);
        let output = name.map(|name| name.ancestors().skip(1).find(|above| is_output_directory(above)).unwrap_or(name));
        outputs.extend(output.and_then(Path::to_str).map(str::to_owned));
    }
    fs::create_dir_all(records)?;
    atomic_file::write(&record_path(directory, records)?, &serde_json::to_vec(&outputs)?)
}

fn is_output_directory(path: &Path) -> bool {
    OUTPUT_DIRECTORIES.iter().any(|name| path.ends_with(name))
}

fn recorded(directory: &Path, records: &Path) -> Option<BTreeSet<String>> {
    serde_json::from_slice(&fs::read(record_path(directory, records).ok()?).ok()?).ok()
}

fn record_path(directory: &Path, records: &Path) -> io::Result<PathBuf> {
    Ok(records.join(format!("{}.outputs", Digest::of(directory.canonicalize()?.as_os_str().as_bytes()).hex())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_is_what_a_build_has_written() {
        let (project, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str| {
            fs::create_dir_all(project.path().join(name).parent().unwrap()).unwrap();
            fs::write(project.path().join(name), "dist\ndata\nuploads\n*.css").unwrap();
        };
        let outputs_since = |start| {
            record(project.path(), start, records.path()).unwrap();
            Vec::from_iter(recorded(project.path(), records.path()).unwrap()).join(" ")
        };
        let (past, future) = (SystemTime::now() - Duration::from_secs(3600), SystemTime::now() + Duration::from_secs(3600));
        [".gitignore", "dist/assets/a.js", "public/a.css", "public/a.html", "data/app.db", "data/index.json"].into_iter().for_each(write);
        assert_eq!(outputs_since(future), "");
        assert_eq!(outputs_since(past), "data/index.json dist public/a.css");
        ["uploads/a.png", "data/customers.csv"].into_iter().for_each(write);
        assert_eq!(outputs_since(future), "data/index.json dist public/a.css");
    }
}
