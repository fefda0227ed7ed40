//! The process tree, CPU time and memory, as the kernel reports them.

use std::fs;

use anyhow::{Context, Result};

/// `USER_HZ` is 100 on Linux.
pub const MICROS_PER_TICK: f64 = 10_000.0;

/// False for a zombie. A process has its files until its last thread exits, even if the first thread is a zombie already.
pub fn is_running(pid: u32) -> bool {
    // `state` and `num_threads` in proc(5).
    stat(pid).is_some_and(|fields| !fields.starts_with('Z') || fields.split(' ').nth(17) != Some("1"))
}

/// The command line, with a NUL after each argument.
pub fn command_line(pid: u32) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default()).into_owned()
}

pub fn children(pid: u32) -> Vec<u32> {
    with_parents().filter(|(_, parent)| *parent == pid).map(|(child, _)| child).collect()
}

/// The child of `parent` that runs `shoal internal ROLE`.
pub fn child(parent: u32, role: &str) -> Result<u32> {
    let found = children(parent).into_iter().find(|pid| command_line(*pid).contains(&format!("internal\0{role}")));
    found.with_context(|| format!("process {parent} has no child `{role}`"))
}

/// `root`, followed by its descendants.
pub fn descendants(root: u32) -> Vec<u32> {
    let all: Vec<(u32, u32)> = with_parents().collect();
    let mut found = vec![root];
    let mut next = 0;
    while let Some(&pid) = found.get(next) {
        found.extend(all.iter().filter(|(_, parent)| *parent == pid).map(|(child, _)| *child));
        next += 1;
    }
    found
}

/// A memory field of `/proc/PID/status`, such as `VmRSS`.
pub fn status_mebibytes(pid: u32, field: &str) -> Option<f64> {
    Some(kibibytes(pid, "status", field)? as f64 / 1024.0)
}

/// The anonymous memory of `root` and its descendants.
pub fn anonymous_bytes(root: u32) -> Result<u64> {
    let anonymous = |pid| kibibytes(pid, "status", "RssAnon");
    let own = anonymous(root).with_context(|| format!("process {root} has exited"))?;
    Ok((own + descendants(root).into_iter().skip(1).filter_map(anonymous).sum::<u64>()) * 1024)
}

/// The sum of the proportional set sizes, in which a shared page counts once.
pub fn proportional_mebibytes(processes: impl IntoIterator<Item = u32>) -> f64 {
    processes.into_iter().filter_map(|pid| kibibytes(pid, "smaps_rollup", "Pss")).sum::<u64>() as f64 / 1024.0
}

/// The CPU time of `root` and its running descendants.
pub fn cpu_micros(root: u32) -> Result<f64> {
    let own = own_cpu_micros(root).with_context(|| format!("process {root} has exited"))?;
    Ok(own + descendants(root).into_iter().skip(1).filter_map(own_cpu_micros).sum::<f64>())
}

/// Like [`cpu_micros`], but includes children that have exited and were reaped.
pub fn cpu_micros_with_exited(root: u32) -> Result<f64> {
    // `cutime` and `cstime` in proc(5).
    let ticks = |fields: String| fields.split(' ').skip(13).take(2).filter_map(|field| field.parse::<f64>().ok()).sum::<f64>();
    Ok(cpu_micros(root)? + descendants(root).into_iter().filter_map(stat).map(ticks).sum::<f64>() * MICROS_PER_TICK)
}

/// The CPU time of a process without its children.
pub fn own_cpu_micros(pid: u32) -> Option<f64> {
    let pid = i32::try_from(pid).ok()?;
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: each call writes only to the variable that it is given.
    let is_read = unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) == 0 && libc::clock_gettime(clock, &raw mut time) == 0 };
    is_read.then(|| time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3)
}

/// Every process with its parent.
fn with_parents() -> impl Iterator<Item = (u32, u32)> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| {
        let pid = entry.ok()?.file_name().to_str()?.parse().ok()?;
        Some((pid, stat(pid)?.split(' ').nth(1)?.parse().ok()?))
    })
}

/// The fields of `/proc/PID/stat` after the name.
fn stat(pid: u32) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.rsplit_once(") ")?.1.to_owned())
}

fn kibibytes(pid: u32, file: &str, field: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?.split_whitespace().next()?.parse().ok()
}
