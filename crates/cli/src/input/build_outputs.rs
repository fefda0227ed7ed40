//! Remembers which of a project's ignored paths its builds have produced, such as `dist`. They belong to the project's `files`.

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

/// The outputs of the project in `directory`, relative to it. `records` is the directory of the build records.
pub(super) fn of(component: &Component, directory: &Path, records: Option<&Path>) -> BTreeSet<String> {
    // A build on another machine leaves no record here. `watch` excludes what builds write.
    let declared = || component.build.iter().flat_map(|build| &build.watch).filter_map(|entry| entry.strip_prefix('!')).map(str::to_owned);
    records.and_then(|records| recorded(directory, records)).unwrap_or_else(|| declared().collect())
}

/// Call it after a build that began at `start`. Earlier outputs remain, because an incremental build may not touch them.
pub(super) fn record(directory: &Path, start: SystemTime, records: &Path) -> io::Result<()> {
    let listed = ProjectFiles::list(directory, &BTreeSet::new(), &PrivateFiles::default());
    let (mut outputs, earlier) = (listed.map(|found| found.ignored).unwrap_or_default(), recorded(directory, records).unwrap_or_default());
    outputs.retain(|name| earlier.contains(name) || is_written_since(&directory.join(name), start - CLOCK_TICK));
    fs::create_dir_all(records)?;
    atomic_file::write(&record_path(directory, records)?, &serde_json::to_vec(&outputs)?)
}

/// A copy may keep the modification time of its original, so this asks for the time of the last change of the inode.
fn is_written_since(path: &Path, start: SystemTime) -> bool {
    let changed = |file: &fs::Metadata| UNIX_EPOCH + Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec().unsigned_abs() as u32);
    watch_list::walk(vec![path.to_owned()], may_be_read).values().any(|file| changed(file) >= start)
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
        [".gitignore", "dist/assets/a.js", "public/a.css", "public/a.html", "data/app.db"].into_iter().for_each(write);
        assert_eq!(outputs_since(future), "");
        assert_eq!(outputs_since(past), "dist public/a.css");
        write("uploads/a.png");
        assert_eq!(outputs_since(future), "dist public/a.css");
    }
}
