//! Memory available to this process: that of the machine or the limit of its control group, version 1 or 2.
//!
//! A limit applies to everything below it, so the lowest one from the process's own group up to the root counts: that
//! of a container, a systemd unit or a slice. `memory.high` counts like `memory.max`: above it the kernel throttles the node
//! almost to a halt.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::cgroup::{Cgroup, CgroupVersion, own_cgroups};

/// Bytes of memory of this machine, or the lowest cgroup limit if that is less.
pub fn available_memory_bytes() -> u64 {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let machine = kibibytes_field(&read(Path::new("/proc/meminfo")).unwrap_or_default(), "MemTotal:");
    machine.min(cgroup_memory_limit(read).unwrap_or(u64::MAX))
}

/// The value of a line like `VmRSS:   1234 kB`, in bytes.
pub(crate) fn kibibytes_field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1_024
}

/// The lowest limit of the control groups that contain this process.
fn cgroup_memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = own_groups(&read);
    groups.iter().flat_map(|group| &group.limits).filter_map(|file| parse_limit(&read(file)?)).min()
}

/// The files of one control group.
pub(crate) struct GroupFiles {
    pub(crate) stat: PathBuf,
    /// For [`parse_limit`]. The root group of version 2 does not have them.
    pub(crate) limits: Vec<PathBuf>,
}

/// The control groups that contain this process, whether or not they have a limit at the moment.
pub(crate) fn own_groups(read: impl Fn(&Path) -> Option<String>) -> Vec<GroupFiles> {
    let mut found = Vec::new();
    for Cgroup { version, directory, .. } in own_cgroups("memory", &read) {
        let stat = directory.join("memory.stat");
        let limits = match version {
            // Only the root group has this file. It cannot have a limit, and its statistics are slow to read.
            CgroupVersion::One if read(&directory.join("release_agent")).is_some() => continue,
            CgroupVersion::One => vec![stat.clone()],
            CgroupVersion::Two => vec![directory.join("memory.max"), directory.join("memory.high")],
        };
        found.push(GroupFiles { stat, limits });
    }
    found
}

/// Version 2 has a number or `max`. Version 1 reports the lowest limit of the group and all its parents in `memory.stat`, those outside of a
/// container included.
pub(crate) fn parse_limit(text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")).unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        let files: BTreeMap<&Path, &str> = files.iter().map(|(path, text)| (Path::new(*path), *text)).collect();
        cgroup_memory_limit(|path| files.get(path).map(|text| (*text).to_owned()))
    }

    #[test]
    fn lowest_limit_up_to_the_root_applies() {
        let mounts =
            ("/proc/self/mountinfo", "24 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n");
        let unit = ("/proc/self/cgroup", "0::/shop.slice/shoal.service\n");
        let of_unit = "/sys/fs/cgroup/shop.slice/shoal.service/memory.max";
        let of_slice = "/sys/fs/cgroup/shop.slice/memory.max";
        assert_eq!(limit(&[mounts, unit, (of_unit, "536870912\n"), (of_slice, "max\n")]), Some(512 * MIB), "of the unit");
        assert_eq!(limit(&[mounts, unit, (of_unit, "536870912\n"), (of_slice, "268435456\n")]), Some(256 * MIB), "of its slice");
        let high = "/sys/fs/cgroup/shop.slice/shoal.service/memory.high";
        assert_eq!(limit(&[mounts, unit, (of_unit, "536870912\n"), (high, "268435456\n")]), Some(256 * MIB), "MemoryHigh=");
        assert_eq!(limit(&[mounts, unit, (of_unit, "536870912\n"), (high, "max\n")]), Some(512 * MIB));
        assert_eq!(limit(&[mounts, unit, (of_unit, "max\n"), (of_slice, "max\n")]), None);
        assert_eq!(limit(&[mounts, unit, ("/sys/fs/cgroup/other.slice/memory.max", "1\n")]), None, "limits of other groups do not apply");
    }

    #[test]
    fn container_uses_the_limit_of_its_root_cgroup() {
        let own = ("/sys/fs/cgroup/memory.max", "536870912\n");
        let whole = ("/proc/self/mountinfo", "30 24 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n");
        assert_eq!(limit(&[whole, ("/proc/self/cgroup", "0::/\n"), own]), Some(512 * MIB));
        let part = ("/proc/self/mountinfo", "30 24 0:26 /../../docker/1a /sys/fs/cgroup ro - cgroup2 cgroup rw\n");
        assert_eq!(limit(&[part, ("/proc/self/cgroup", "0::/../../docker/1a\n"), own]), Some(512 * MIB));
    }

    #[test]
    fn reads_the_hierarchical_limit_of_cgroup_v1() {
        let stat = "cache 4096\nhierarchical_memory_limit 536870912\nhierarchical_memsw_limit 9223372036854771712\n";
        let groups = ("/proc/self/cgroup", "5:cpu,cpuacct:/other\n4:memory:/docker/1a\n1:name=systemd:/docker/1a\n0::/docker/1a\n");
        let host = "33 30 0:29 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory\n31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let on_host = ("/sys/fs/cgroup/memory/docker/1a/memory.stat", stat);
        assert_eq!(limit(&[("/proc/self/mountinfo", host), groups, on_host]), Some(512 * MIB));
        let inside = "33 30 0:29 /docker/1a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        assert_eq!(limit(&[("/proc/self/mountinfo", inside), groups, ("/sys/fs/cgroup/memory/memory.stat", stat)]), Some(512 * MIB));
    }

    #[test]
    fn no_limit_without_cgroups() {
        assert_eq!(limit(&[]), None);
        assert!(available_memory_bytes() > 0);
    }
}
