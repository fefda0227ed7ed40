//! A small disk under one node that tests fill and empty. Owns the way that works on this machine; must never fill the disk of another program.
//!
//! Where this program may mount, the disk is a tmpfs. Elsewhere `prlimit` sets the file size limit of the control plane to 0: its next write fails
//! and ends it, and the process that the supervisor starts next has no such limit.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
};

use rustix::process::Pid;
use tempfile::TempDir;

/// Size of the disk: a few times the space that a node keeps free.
const DISK_BYTES: u64 = 192 << 20;

/// Name of the file that fills the disk.
const FILLER: &str = "filling";

/// A disk that can be filled.
#[derive(Debug)]
pub struct Disk {
    /// The mount point; `None` where this program may not mount.
    mounted: Option<PathBuf>,
}

impl Disk {
    /// An empty disk, and the directory of a node whose data lie on it.
    pub fn new() -> (Self, TempDir) {
        Self::with_bytes(DISK_BYTES)
    }

    /// Whether it is a real file system, on which free space can be measured.
    pub fn is_mounted(&self) -> bool {
        self.mounted.is_some()
    }

    /// The same with another size.
    pub fn with_bytes(bytes: u64) -> (Self, TempDir) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let data = directory.path().join("data");
        fs::create_dir(&data).expect("an empty directory");
        let size = format!("size={bytes},mode=0700");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "shoal-test"]).arg(&data).stderr(Stdio::null()).status();
        let mounted = mount.is_ok_and(|status| status.success()).then_some(data);
        if mounted.is_none() {
            println!("no permission to mount: limiting the file size instead");
        }
        (Self { mounted }, directory)
    }

    /// Fills the disk. `control_plane` is the process that writes to it.
    pub fn fill(&self, control_plane: Pid) {
        let Some(data) = &self.mounted else {
            let pid = control_plane.as_raw_nonzero().to_string();
            let limited = Command::new("prlimit").args(["--pid", &pid, "--fsize=0:0"]).status();
            assert!(limited.is_ok_and(|status| status.success()), "prlimit failed");
            return;
        };
        let mut file = File::create(data.join(FILLER)).expect("an empty file");
        let piece = vec![7; 1 << 16];
        while file.write_all(&piece).is_ok() {}
    }

    /// Frees the disk.
    pub fn empty(&self) {
        if let Some(data) = &self.mounted {
            fs::remove_file(data.join(FILLER)).expect("the disk was filled");
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Some(data) = &self.mounted {
            // Lazy, because processes with open files are killed a moment later.
            let _ = Command::new("umount").arg("--lazy").arg(data).status();
        }
    }
}
