//! Limits of the system for a worker: open files and memory maps. Raises them where possible, and checks that the
//! smallest worker fits.

use std::fs;

use runtime::{Settings, SystemRequirements};
use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, setrlimit};

use super::start_error::StartError;

/// Sandboxes of a worker without low limits; with fewer, the start logs a warning.
const SLOTS_RECOMMENDED: u32 = 1_000;

/// The longest core dump: too short for one.
const CORE_BYTES: u64 = 1;

/// The command that raises the limit of memory maps.
const MAPS_REMEDY: &str = "sysctl -w vm.max_map_count=1048576";

/// How to raise the limit of open files.
const FILES_REMEDY: &str = "raise the hard limit: LimitNOFILE=1048576 in the systemd unit, or   ulimit -Hn 1048576   as root";

/// The limits of this process and its children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SystemLimits {
    maps: u64,
    files: u64,
}

/// Disables core dumps of this process and its children, because their memory contains secrets, keys and data of
/// guests. A limit of one byte also reaches programs to which core dumps are piped; zero does not (core(5)).
pub fn disable_core_dumps() {
    let hard = getrlimit(Resource::Core).maximum;
    let most = hard.map_or(CORE_BYTES, |hard| hard.min(CORE_BYTES));
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(most), maximum: Some(most) }) {
        tracing::warn!(error = %error, "a crash may write memory to disk");
    }
}

/// Closes the memory of this process to other processes of its user: no debugger, no core dump, and files in /proc that
/// belong to root. For processes that hold keys; a worker must read its own pages.
pub fn set_non_dumpable() {
    if let Err(error) = rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        tracing::warn!(error = %error, "other processes of this user may read the memory of this process");
    }
}

/// Raises the limits, warns when the worker gets fewer sandboxes than recommended, and fails when the smallest worker
/// does not fit.
pub fn prepare() -> Result<(), StartError> {
    let allowed = SystemLimits { maps: maps_max(), files: raise_files() };
    let settings = Settings::for_size(procfs::size_factor());
    let needs = settings.system_requirements();
    check(needs, allowed)?;
    tracing::debug!(
        slots = settings.slots,
        maps.needed = needs.maps,
        maps.allowed = allowed.maps,
        files.needed = needs.files,
        files.allowed = allowed.files,
        sum = %needs.to_string().replace('\n', "; "),
        "the system's limits are sufficient"
    );
    if settings.slots < SLOTS_RECOMMENDED {
        tracing::warn!(
            slots = settings.slots,
            slots.wished = SLOTS_RECOMMENDED,
            maps.allowed = allowed.maps,
            files.allowed = allowed.files,
            help = remedy(Settings { slots: SLOTS_RECOMMENDED, ..settings }.system_requirements(), allowed),
            "the worker has fewer sandboxes than recommended, because a limit of the system is low"
        );
    }
    Ok(())
}

fn check(needs: SystemRequirements, allowed: SystemLimits) -> Result<(), StartError> {
    if needs.maps > allowed.maps {
        return Err(StartError::SystemLimit { what: "memory maps", needs: needs.maps, allows: allowed.maps, remedy: MAPS_REMEDY });
    }
    if needs.files > allowed.files {
        return Err(StartError::SystemLimit { what: "open files", needs: needs.files, allows: allowed.files, remedy: FILES_REMEDY });
    }
    Ok(())
}

fn remedy(recommended: SystemRequirements, allowed: SystemLimits) -> &'static str {
    if recommended.maps > allowed.maps { MAPS_REMEDY } else { FILES_REMEDY }
}

fn maps_max() -> u64 {
    // The default of all kernels, if the file cannot be read.
    fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|text| text.trim().parse().ok()).unwrap_or(65_530)
}

/// Raises the soft limit of open files to the hard one; returns the new limit.
fn raise_files() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum })
    {
        tracing::warn!(error = %error, "the limit of open files cannot be raised");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_limit_error_has_command_to_raise_it() {
        let needs = Settings { slots: 10, ..Settings::for_this_machine() }.system_requirements();
        let enough = SystemLimits { maps: needs.maps, files: needs.files };
        assert!(check(needs, enough).is_ok());
        let error = check(needs, SystemLimits { maps: needs.maps - 1, ..enough }).unwrap_err();
        assert_eq!(error.code(), Some(model::Code::E0606));
        assert!(error.problem().unwrap().help.contains("vm.max_map_count"));
        let error = check(needs, SystemLimits { files: needs.files - 1, ..enough }).unwrap_err();
        assert!(error.problem().unwrap().help.contains("LimitNOFILE"));
    }

    #[test]
    fn sysctl_file_equals_remedy() {
        let file = include_str!("../../../deploy/systemd/60-shoal.conf");
        let set = file.lines().find_map(|line| line.strip_prefix("vm.max_map_count = "));
        assert_eq!(set, MAPS_REMEDY.strip_prefix("sysctl -w vm.max_map_count="));
    }

    #[test]
    fn raises_open_files_to_hard_limit() {
        raise_files();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }

    #[test]
    fn core_dump_limit_cannot_be_raised() {
        disable_core_dumps();
        let limit = getrlimit(Resource::Core);
        assert!(limit.current.is_some_and(|bytes| bytes <= CORE_BYTES) && limit.current == limit.maximum, "{limit:?}");
        disable_core_dumps();
        assert_eq!(getrlimit(Resource::Core), limit, "a second call changes nothing");
    }
}
