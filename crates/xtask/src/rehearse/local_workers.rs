//! `shoal node autoscale` with the scripts of deploy/autoscale. Must never leave the loop or one of its workers behind.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use anyhow::{Context, Result};
use harness::signals;

use crate::process;

/// The running loop.
pub struct LocalWorkers {
    autoscale: Child,
    directory: PathBuf,
}

/// The path of a script of deploy/autoscale.
pub fn script(name: &str) -> PathBuf {
    process::root().join("deploy/autoscale").join(name)
}

impl LocalWorkers {
    /// `command` is `shoal node autoscale` with all flags but `--remove`. Its output and the workers go into `directory`.
    pub fn start(command: &mut Command, directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory.join("workers"))?;
        let (log, program) = (fs::File::create(directory.join("autoscale.log"))?, command.get_program().to_owned());
        command.arg("--remove").arg(script("remove-local-worker")).stdout(log.try_clone()?).stderr(log);
        command.env("SHOAL_PROGRAM", program).env("SHOAL_LOCAL_WORKERS", directory.join("workers"));
        signals::end_with_parent(command);
        Ok(Self { autoscale: command.spawn().context("starting shoal node autoscale")?, directory: directory.to_owned() })
    }

    /// What the loop has printed.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("autoscale.log")).unwrap_or_default()
    }

    /// The workers that were started and not removed.
    pub fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.join("workers")).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }
}

impl Drop for LocalWorkers {
    fn drop(&mut self) {
        signals::terminate(self.autoscale.id());
        let _ = self.autoscale.wait();
        let workers = self.directory.join("workers");
        let remove = |name| Command::new(script("remove-local-worker")).arg(name).env("SHOAL_LOCAL_WORKERS", &workers).spawn();
        for mut removal in self.names().into_iter().flat_map(remove).collect::<Vec<_>>() {
            let _ = removal.wait();
        }
    }
}
