//! The CPU time that this process could have used in addition: the idle time of the CPUs in its CPU set, limited by the
//! unused quota of each control group that contains it.

use std::{
    collections::BTreeMap,
    fs,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    TICKS_PER_SECOND,
    cgroup::{Cgroup, CgroupVersion, own_cgroups},
};

/// Adds up the idle CPU time that is available to this process. Follows changes of the quota and the CPU set.
#[derive(Debug)]
pub struct IdleMeter {
    groups: Vec<QuotaMeter>,
    /// The idle seconds of each allowed CPU at the last reading.
    by_cpu: BTreeMap<u32, f64>,
    read_at: Duration,
    total_seconds: f64,
}

/// One control group, which may get a quota at any time.
#[derive(Debug)]
struct QuotaMeter {
    version: CgroupVersion,
    directory: PathBuf,
    usage_file: PathBuf,
    used_seconds: Option<f64>,
    /// Usage above the quota, which counts toward the next reading: readings do not align with the kernel's periods.
    excess_seconds: f64,
}

type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

impl IdleMeter {
    pub fn for_this_process() -> Self {
        Self::new(&read_file)
    }

    /// Idle seconds since the first reading; `at` is a monotonic time. `None` where the kernel does not report them.
    pub fn read(&mut self, at: Duration) -> Option<f64> {
        self.read_with(at, &read_file)
    }

    fn new(read: Read<'_>) -> Self {
        let accounts = own_cgroups("cpuacct", read);
        let meter = |Cgroup { version, directory, name }| {
            let usage_file = match version {
                CgroupVersion::One => {
                    accounts.iter().find(|one| one.version == version && one.name == name)?.directory.join("cpuacct.usage")
                }
                CgroupVersion::Two => directory.join("cpu.stat"),
            };
            Some(QuotaMeter { version, directory, usage_file, used_seconds: None, excess_seconds: 0.0 })
        };
        let groups = own_cgroups("cpu", read).into_iter().filter_map(meter).collect();
        Self { groups, by_cpu: BTreeMap::new(), read_at: Duration::ZERO, total_seconds: 0.0 }
    }

    fn read_with(&mut self, at: Duration, read: Read<'_>) -> Option<f64> {
        let by_cpu = idle_by_cpu(read)?;
        let idle: f64 = by_cpu.iter().filter_map(|(cpu, seconds)| Some(seconds - self.by_cpu.get(cpu)?)).sum();
        let elapsed = at.saturating_sub(self.read_at);
        (self.by_cpu, self.read_at) = (by_cpu, at);
        // The idle time that the kernel reports sometimes decreases.
        self.total_seconds += self.groups.iter_mut().filter_map(|group| group.unused_seconds(elapsed, read)).fold(idle, f64::min).max(0.0);
        Some(self.total_seconds)
    }
}

impl QuotaMeter {
    /// The quota that was left over since the last reading; `None` without a quota.
    fn unused_seconds(&mut self, elapsed: Duration, read: Read<'_>) -> Option<f64> {
        let before = self.used_seconds.take();
        let (quota_micros, period_micros) = self.quota(read)?;
        self.used_seconds = self.usage(read);
        // The thread pools have one thread for each whole core, and cannot use the fraction above that.
        let cores = quota_micros as f64 / period_micros as f64;
        let cores = if cores > 1.0 { cores.floor() } else { cores };
        let unused = cores * elapsed.as_secs_f64() - (self.used_seconds? - before?) - self.excess_seconds;
        self.excess_seconds = (-unused).clamp(0.0, quota_micros as f64 / 1e6);
        Some(unused)
    }

    /// The quota and its period, in microseconds. An unlimited quota is `max` or -1.
    fn quota(&self, read: Read<'_>) -> Option<(u64, u64)> {
        let file = |name| read(&self.directory.join(name));
        match self.version {
            CgroupVersion::One => Some((number(&file("cpu.cfs_quota_us")?)?, number(&file("cpu.cfs_period_us")?)?)),
            CgroupVersion::Two => file("cpu.max")?.split_once(' ').and_then(|(quota, period)| number(quota).zip(number(period))),
        }
    }

    fn usage(&self, read: Read<'_>) -> Option<f64> {
        let text = read(&self.usage_file)?;
        Some(match self.version {
            CgroupVersion::One => number(&text)? as f64 / 1e9,
            CgroupVersion::Two => number(text.lines().find_map(|line| line.strip_prefix("usage_usec "))?)? as f64 / 1e6,
        })
    }
}

fn read_file(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok()
}

fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// The idle seconds of each CPU on which this process may run.
fn idle_by_cpu(read: Read<'_>) -> Option<BTreeMap<u32, f64>> {
    let mut by_cpu: BTreeMap<u32, f64> = read(Path::new("/proc/stat"))?.lines().filter_map(parse_idle_seconds).collect();
    let allowed = read(Path::new("/proc/self/status")).and_then(|status| parse_cpu_set(&status));
    // LXCFS lists only the CPUs of the container, and renumbers them.
    if let Some(allowed) = allowed.filter(|ranges| ranges.iter().cloned().map(Iterator::count).sum::<usize>() < by_cpu.len()) {
        by_cpu.retain(|cpu, _| allowed.iter().any(|range| range.contains(cpu)));
    }
    (!by_cpu.is_empty()).then_some(by_cpu)
}

/// Adds idle time and I/O wait: the 4th and 5th number after `cpuN`.
fn parse_idle_seconds(line: &str) -> Option<(u32, f64)> {
    let (cpu, ticks) = line.strip_prefix("cpu")?.split_once(' ')?;
    let mut ticks = ticks.split_whitespace().skip(3).map(number);
    Some((cpu.parse().ok()?, (ticks.next()?? + ticks.next()??) as f64 / TICKS_PER_SECOND))
}

/// Parses a line such as `Cpus_allowed_list: 0-3,8`.
fn parse_cpu_set(status: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let bounds = list.trim().split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    bounds.map(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process in the group `/pod/node`, on a host whose first four CPUs are busy and whose other CPUs are idle.
    #[derive(Debug, Clone, Copy)]
    struct Host {
        cpus: u32,
        cpu_set: &'static str,
        limited_group: &'static str,
        quota_cores: Option<f64>,
        used_cores: f64,
    }

    const HOST: Host = Host { cpus: 64, cpu_set: "0-63", limited_group: "pod/node", quota_cores: None, used_cores: 4.0 };

    const MOUNTS: [&str; 3] = [
        "30 24 0:26 / /cpu rw - cgroup2 cgroup2 rw",
        "30 24 0:26 / /cpu rw - cgroup cgroup rw,cpu,cpuacct",
        "30 24 0:26 / /cpu rw - cgroup cgroup rw,cpu\n31 24 0:27 / /cpuacct rw - cgroup cgroup rw,cpuacct",
    ];

    impl Host {
        fn file(&self, mounts: &str, millis: u64, path: &Path) -> Option<String> {
            // The group uses its CPU time at the start of each period.
            let used_micros = (millis.div_ceil(100) as f64 * self.used_cores * 1e5) as u64;
            let quota = self.quota_cores.filter(|_| path.parent().unwrap().ends_with(self.limited_group));
            let quota = |unlimited: &str| quota.map_or(unlimited.to_owned(), |cores| (cores * 1e5).to_string());
            let line =
                |cpu| format!("cpu{cpu} 1 0 1 {0} {1} 0\n", u64::from(cpu >= 4) * millis * 4 / 50, u64::from(cpu >= 4) * millis / 50);
            Some(match path.file_name()?.to_str()? {
                "mountinfo" => mounts.to_owned(),
                "cgroup" => "2:cpu,cpuacct:/pod/node\n0::/pod/node\n".to_owned(),
                "status" => format!("Cpus_allowed_list:\t{}\n", self.cpu_set),
                "stat" => format!("cpu  1 0 1 {millis} 0 0\n{}", (0..self.cpus).map(line).collect::<String>()),
                "cpu.max" => format!("{} 100000\n", quota("max")),
                "cpu.stat" => format!("usage_usec {used_micros}\nuser_usec 1\n"),
                "cpu.cfs_quota_us" => quota("-1"),
                "cpu.cfs_period_us" => "100000\n".to_owned(),
                "cpuacct.usage" if path.starts_with("/cpuacct") == mounts.contains("/cpuacct") => (used_micros * 1_000).to_string(),
                _ => return None,
            })
        }
    }

    fn check(host: Host, idle_cores: f64) {
        for mounts in MOUNTS {
            let mut meter = IdleMeter::new(&|path| host.file(mounts, 0, path));
            let read = |millis| meter.read_with(Duration::from_millis(millis), &|path| host.file(mounts, millis, path)).unwrap();
            let totals: Vec<f64> = (0..=1_000).step_by(250).map(read).collect();
            assert!((totals[4] - idle_cores).abs() < 0.01, "{host:?} in {mounts}: {totals:?}");
        }
    }

    #[test]
    fn counts_only_the_cpus_of_the_cpu_set() {
        check(HOST, 60.0);
        check(Host { cpu_set: "0-3", ..HOST }, 0.0);
        check(Host { cpu_set: "2-5,9", ..HOST }, 3.0);
        check(Host { cpus: 6, cpu_set: "20-25", ..HOST }, 2.0);
    }

    #[test]
    fn a_saturated_container_on_an_idle_host_has_no_idle_time() {
        check(Host { quota_cores: Some(4.0), ..HOST }, 0.0);
        check(Host { quota_cores: Some(4.5), ..HOST }, 0.0);
        check(Host { quota_cores: Some(4.0), limited_group: "pod", ..HOST }, 0.0);
    }

    #[test]
    fn unused_quota_is_idle_only_if_the_host_is() {
        check(Host { quota_cores: Some(16.0), ..HOST }, 12.0);
        check(Host { quota_cores: Some(0.5), used_cores: 0.25, ..HOST }, 0.25);
        check(Host { quota_cores: Some(16.0), cpus: 5, ..HOST }, 1.0);
    }

    #[test]
    fn needs_only_the_statistics_of_the_kernel() {
        assert_eq!(IdleMeter::for_this_process().read(Duration::ZERO), Some(0.0));
        assert_eq!(IdleMeter::new(&|_| None).read_with(Duration::ZERO, &|_| None), None);
    }
}
