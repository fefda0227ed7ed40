//! Finds the ignored files that a build has written, and records them.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::{
    build_outputs::{Outputs, is_output_directory, record_path, recorded},
    private_files::PrivateFiles,
    project_files::{ProjectFiles, may_be_read},
    watch_list,
};

/// The clock of file times lags by up to one tick of the kernel.
const CLOCK_TICK: Duration = Duration::from_millis(10);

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
