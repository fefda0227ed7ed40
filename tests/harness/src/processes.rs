//! Processor time and memory of a process and its descendants from `/proc`. Must never estimate: returns the kernel's counters or an error.

use std::{collections::BTreeMap, fs};

use anyhow::{Context, Result};

/// Anonymous memory of `root` and its running descendants.
pub fn anonymous_bytes(root: u32) -> Result<u64> {
    let mut bytes = 0;
    for pid in descendants(root)? {
        // A process that has exited meanwhile uses no memory.
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        bytes += line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1024;
    }
    Ok(bytes)
}

/// The sum of the proportional set sizes, in which a shared page counts once.
pub fn proportional_mebibytes(processes: impl IntoIterator<Item = u32>) -> f64 {
    let kibibytes = |id| {
        let sums = fs::read_to_string(format!("/proc/{id}/smaps_rollup")).ok()?;
        sums.lines().find_map(|line| line.strip_prefix("Pss:"))?.split_whitespace().next()?.parse::<f64>().ok()
    };
    processes.into_iter().filter_map(kibibytes).sum::<f64>() / 1024.0
}

/// `root` and its descendants.
pub fn descendants(root: u32) -> Result<Vec<u32>> {
    let mut found = vec![root];
    let mut next = 0;
    while next < found.len() {
        let of = found[next];
        next += 1;
        for task in fs::read_dir(format!("/proc/{of}/task")).into_iter().flatten().flatten() {
            let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
            found.extend(children.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
        }
    }
    Ok(found)
}

/// User and system time in microseconds of `root` and its running descendants.
pub fn cpu_micros(root: u32) -> Result<f64> {
    micros(root, &[11, 12])
}

/// The same, with that of children that have exited and were waited for.
pub fn cpu_micros_with_exited(root: u32) -> Result<f64> {
    micros(root, &[11, 12, 13, 14])
}

/// Run time in microseconds of `root` and its running descendants, by their clocks: [`cpu_micros`] counts in ticks of 10 ms, too coarse for an
/// idle process.
pub fn run_micros(root: u32) -> Result<f64> {
    let own = clock_micros(root).with_context(|| format!("process {root} has ended"))?;
    Ok(own + descendants(root)?.into_iter().skip(1).filter_map(clock_micros).sum::<f64>())
}

fn clock_micros(pid: u32) -> Option<f64> {
    let (pid, mut clock, mut time) = (i32::try_from(pid).ok()?, 0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: each call writes only to the variable that it is given.
    let is_read = unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) == 0 && libc::clock_gettime(clock, &raw mut time) == 0 };
    is_read.then(|| time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3)
}

/// See proc(5): after the name, utime is field 12, stime field 13, and the next two are those of waited-for children.
fn micros(root: u32, times: &[usize]) -> Result<f64> {
    let mut parents = BTreeMap::new();
    let mut ticks = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) else { continue };
        let Some((_, rest)) = stat.rsplit_once(") ") else { continue };
        let fields: Vec<&str> = rest.split(' ').collect();
        let field = |index: usize| fields.get(index).and_then(|text| text.parse::<u64>().ok());
        if let Some(parent) = field(1) {
            parents.insert(pid, u32::try_from(parent)?);
            ticks.insert(pid, times.iter().filter_map(|index| field(*index)).sum::<u64>());
        }
    }
    let is_descendant = |mut pid: u32| loop {
        if pid == root {
            return true;
        }
        match parents.get(&pid) {
            Some(parent) if *parent != 0 => pid = *parent,
            _ => return false,
        }
    };
    let total: u64 = ticks.iter().filter(|(pid, _)| is_descendant(**pid)).map(|(_, ticks)| ticks).sum();
    // SAFETY: sysconf reads a constant of the system and touches no memory of ours.
    let per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    Ok(total as f64 * 1e6 / f64::from(i32::try_from(per_second).context("ticks per second")?))
}
