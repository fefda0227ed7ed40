//! Reads resource usage of processes and of the machine from /proc. Never fails: a value that the kernel does not
//! report is zero.

mod cgroup;
mod gauge;
mod idle;
mod memory;
mod size;

use std::fs;

pub use gauge::MemoryGauge;
pub use idle::IdleMeter;
pub use memory::available_memory_bytes;
use memory::kibibytes_field;
pub use size::size_factor;

/// `USER_HZ`, which is 100 on every Linux since 2.6.
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Usage {
    pub resident_bytes: u64,
    /// Resident bytes that no file backs.
    pub anonymous_bytes: u64,
    /// CPU time since the process started.
    pub cpu_seconds: f64,
    pub files: u64,
}

/// Returns `None` when there is no such process.
pub fn process_usage(pid: u32) -> Option<Usage> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let files = fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, |files| files.count() as u64);
    Some(Usage {
        resident_bytes: kibibytes_field(&status, "VmRSS:"),
        anonymous_bytes: kibibytes_field(&status, "RssAnon:"),
        cpu_seconds: parse_cpu_seconds(&stat),
        files,
    })
}

/// Adds user and system time: the 14th and 15th field. The 2nd is a name in parentheses that may contain spaces.
fn parse_cpu_seconds(stat: &str) -> f64 {
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok()).unwrap_or(0.0);
    (ticks(11) + ticks(12)) / TICKS_PER_SECOND
}

/// What a user other than root may still write below `path`. `None` on a file system that names no size.
pub fn free_disk_bytes(path: &std::path::Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_usage_of_this_process() {
        let usage = process_usage(std::process::id()).expect("this process exists");
        assert!(usage.resident_bytes > 0 && usage.anonymous_bytes > 0 && usage.files > 0, "{usage:?}");
        assert_eq!(super::process_usage(u32::MAX), None);
        assert!((parse_cpu_seconds("7 (a) b) S 1 1 1 0 -1 4 0 0 0 0 250 50 0 0") - 3.0).abs() < f64::EPSILON);
        assert_eq!(kibibytes_field("VmRSS:\t     12 kB\n", "VmRSS:"), 12_288);
    }
}
