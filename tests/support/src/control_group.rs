//! A real limit on the memory of some processes.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Removed when it is dropped.
#[derive(Debug)]
pub struct ControlGroup(PathBuf);

impl ControlGroup {
    /// Below the group of this process in version 1. Version 2 allows no limits there, so it is beside it. `None` without the right.
    pub fn with_memory(mebibytes: u64) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (parent, limit) = match groups.lines().find_map(|line| line.split_once(":memory:/")) {
            Some((_, own)) => (Path::new("/sys/fs/cgroup/memory").join(own), "memory.limit_in_bytes"),
            None => (Path::new("/sys/fs/cgroup").join(Path::new(groups.trim().strip_prefix("0::/")?).parent()?), "memory.max"),
        };
        let group = Self(parent.join(format!("shoal-test-{}-{mebibytes}", std::process::id())));
        fs::create_dir(&group.0).ok()?;
        fs::write(Some(group.0.join(limit)).filter(|file| file.exists())?, format!("{mebibytes}M")).ok()?;
        Some(group)
    }

    /// Changes the limit under the running processes.
    pub fn set_memory(&self, mebibytes: u64) {
        let file = ["memory.limit_in_bytes", "memory.max"].into_iter().map(|name| self.0.join(name)).find(|file| file.exists());
        fs::write(file.expect("the group has a limit"), format!("{mebibytes}M")).expect("the kernel accepts the limit");
    }

    /// Runs `program` in it.
    pub fn command(&self, program: &OsStr) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.0.join("cgroup.procs")).arg(program);
        command
    }

    /// Processes that the kernel has killed for memory.
    pub fn kills(&self) -> Option<u64> {
        let files = ["memory.oom_control", "memory.events"].map(|name| fs::read_to_string(self.0.join(name)).unwrap_or_default());
        files.concat().lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
