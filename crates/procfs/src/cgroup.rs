//! Finds the control groups that contain this process, in version 1 or 2.

use std::path::{Path, PathBuf};

/// One control group.
pub(crate) struct Cgroup {
    pub(crate) version: CgroupVersion,
    pub(crate) directory: PathBuf,
    /// Its path in the hierarchy, wherever that is mounted.
    pub(crate) name: PathBuf,
}

/// The groups of `controller`, from the group of this process up to the highest visible group.
pub(crate) fn own_cgroups(controller: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<Cgroup> {
    let [groups, mounts] = ["/proc/self/cgroup", "/proc/self/mountinfo"].map(|path| read(Path::new(path)).unwrap_or_default());
    let mut found = Vec::new();
    for mount in mounts.lines().filter_map(|line| CgroupMount::parse(line, controller)) {
        let Some(own) = own_cgroup(&groups, mount.version, controller).map(|group| mount.directory_of(group)) else { continue };
        found.extend(own.ancestors().map_while(|directory| {
            let name = mount.root.join(directory.strip_prefix(&mount.mount_point).ok()?);
            Some(Cgroup { version: mount.version, directory: directory.to_owned(), name })
        }));
    }
    found
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CgroupVersion {
    One,
    Two,
}

/// Where the groups of a controller are mounted.
#[derive(Debug)]
struct CgroupMount {
    version: CgroupVersion,
    /// The mounted group: the root, or that of a container.
    root: PathBuf,
    mount_point: PathBuf,
}

impl CgroupMount {
    /// Parses a line of `/proc/self/mountinfo`: `36 35 0:31 ROOT POINT rw,… - TYPE SOURCE OPTIONS`
    /// (proc_pid_mountinfo(5)).
    fn parse(line: &str, controller: &str) -> Option<Self> {
        let (place, kind) = line.split_once(" - ")?;
        let mut kind = kind.split(' ');
        let version = match (kind.next()?, kind.nth(1)?) {
            ("cgroup2", _) => CgroupVersion::Two,
            ("cgroup", options) if options.split(',').any(|option| option == controller) => CgroupVersion::One,
            _ => return None,
        };
        let mut place = place.split(' ').skip(3);
        Some(Self { version, root: place.next()?.into(), mount_point: place.next()?.into() })
    }

    /// The directory of `group`. A group outside of the mount belongs to a container that sees its own group as the
    /// root.
    fn directory_of(&self, group: &str) -> PathBuf {
        match Path::new(group).strip_prefix(&self.root) {
            Ok(below) if !group.contains("..") => self.mount_point.join(below),
            _ => self.mount_point.clone(),
        }
    }
}

/// The group of this process in `/proc/self/cgroup`: `0::/GROUP` in version 2, `4:memory:/GROUP` in version 1.
fn own_cgroup<'a>(groups: &'a str, version: CgroupVersion, controller: &str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':');
        let number = fields.next()?;
        let controllers = fields.next()?;
        let group = fields.next()?;
        let fits = match version {
            CgroupVersion::One => controllers.split(',').any(|name| name == controller),
            CgroupVersion::Two => number == "0" && controllers.is_empty(),
        };
        fits.then_some(group)
    })
}
