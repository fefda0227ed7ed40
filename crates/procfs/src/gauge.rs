//! How much more memory this node may allocate before the kernel kills one of its processes.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::memory::{GroupFiles, kibibytes_field, own_groups, parse_limit};

/// The lines of `memory.stat` with what the kernel cannot reclaim. Version 1 has a `shmem` too, without the groups below.
const UNRECLAIMABLE_V1: &[&str] = &["total_rss", "total_shmem"];
const UNRECLAIMABLE_V2: &[&str] = &["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"];

/// A tenth of the memory, and at most this much, is left for the code in the page cache and for growth between two readings.
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Keeps its files open, so it works in a process that has given up the right to open them.
#[derive(Debug)]
pub struct MemoryGauge {
    total_bytes: AtomicU64,
    machine: Option<File>,
    process: Option<File>,
    groups: Vec<Group>,
}

#[derive(Debug)]
struct Group {
    stat: File,
    limits: Vec<File>,
    /// `u64::MAX` without a limit below the memory of the machine.
    limit_bytes: AtomicU64,
}

impl Group {
    fn open(files: &GroupFiles) -> Option<Self> {
        let limits = files.limits.iter().filter_map(|path| File::open(path).ok()).collect();
        Some(Self { stat: File::open(&files.stat).ok()?, limits, limit_bytes: u64::MAX.into() })
    }

    fn free_bytes(&self) -> Option<u64> {
        let limit = self.limit_bytes.load(Relaxed);
        (limit != u64::MAX).then(|| limit.saturating_sub(unreclaimable_bytes(&read(&self.stat))))
    }
}

impl MemoryGauge {
    pub fn open() -> Self {
        Self::of_groups(&own_groups(|path| fs::read_to_string(path).ok()))
    }

    fn of_groups(groups: &[GroupFiles]) -> Self {
        let gauge = Self {
            total_bytes: AtomicU64::new(0),
            machine: File::open("/proc/meminfo").ok(),
            process: File::open("/proc/self/status").ok(),
            groups: groups.iter().filter_map(Group::open).collect(),
        };
        gauge.read_limits();
        gauge
    }

    /// Reads the memory of the machine and the limits again. The other methods use the last reading.
    pub fn read_limits(&self) {
        let installed = self.machine.as_ref().map_or(0, |file| kibibytes_field(&read(file), "MemTotal:"));
        let mut total = installed;
        for group in &self.groups {
            let limits = group.limits.iter().filter_map(|file| parse_limit(&read(file)));
            let limit = limits.filter(|limit| *limit < installed).min().unwrap_or(u64::MAX);
            group.limit_bytes.store(limit, Relaxed);
            total = total.min(limit);
        }
        self.total_bytes.store(total, Relaxed);
    }

    /// Of the machine, or the lowest limit.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Relaxed)
    }

    /// What is free beyond the margin; negative within it. `None` where the kernel does not report it.
    pub fn spare_bytes(&self) -> Option<i64> {
        let machine = Some(read(self.machine.as_ref()?)).filter(|text| text.contains("MemAvailable:"))?;
        let of_groups = self.groups.iter().filter_map(Group::free_bytes);
        let free = of_groups.fold(kibibytes_field(&machine, "MemAvailable:"), u64::min);
        free.checked_signed_diff(self.margin_bytes())
    }

    pub fn margin_bytes(&self) -> u64 {
        (self.total_bytes() / 10).min(MARGIN_BYTES_MAX)
    }

    /// The resident bytes of this process that no file backs.
    pub fn own_bytes(&self) -> Option<u64> {
        Some(kibibytes_field(&read(self.process.as_ref()?), "RssAnon:")).filter(|bytes| *bytes > 0)
    }
}

fn read(file: &File) -> String {
    let mut bytes = [0; 8_192];
    let length = file.read_at(&mut bytes, 0).unwrap_or(0);
    String::from_utf8_lossy(&bytes[..length]).into_owned()
}

fn unreclaimable_bytes(stat: &str) -> u64 {
    let names = if stat.contains("total_rss ") { UNRECLAIMABLE_V1 } else { UNRECLAIMABLE_V2 };
    let fields = stat.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| names.contains(name));
    fields.filter_map(|(_, value)| value.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_cache_is_free_in_both_versions() {
        assert_eq!(unreclaimable_bytes("rss 1\nshmem 2\ntotal_cache 900\ntotal_rss 10\ntotal_rss_huge 4\ntotal_shmem 20\n"), 30);
        assert_eq!(unreclaimable_bytes("anon 10\nfile 900\nsock 1\nshmem 20\nanon_thp 4\nslab_reclaimable 70\n"), 31);
    }

    #[test]
    fn follows_limits_that_are_set_lowered_raised_and_removed() {
        let directory = std::env::temp_dir().join(format!("shoal-gauge-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let [stat, max, high] = ["memory.stat", "memory.max", "memory.high"].map(|name| directory.join(name));
        for (file, text) in [(&stat, "anon 1000\n"), (&max, "max\n"), (&high, "max\n")] {
            fs::write(file, text).unwrap();
        }
        let gauge = MemoryGauge::of_groups(&[GroupFiles { stat, limits: vec![max.clone(), high.clone()] }]);
        let installed = gauge.total_bytes();
        let set = |file: &std::path::Path, text: &str| {
            fs::write(file, text).unwrap();
            gauge.read_limits();
            (gauge.total_bytes(), gauge.spare_bytes().unwrap())
        };
        assert_eq!(set(&max, "10000\n"), (10_000, 8_000));
        assert_eq!(set(&high, "1000\n"), (1_000, -100));
        assert_eq!(set(&high, "max\n"), (10_000, 8_000));
        assert_eq!(set(&max, "max\n").0, installed);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn each_reading_is_new() {
        let gauge = MemoryGauge::open();
        let before = gauge.own_bytes().unwrap();
        let _touched = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(gauge.own_bytes().unwrap() > before + (32 << 20) && gauge.spare_bytes().unwrap() < gauge.total_bytes().cast_signed());
    }
}
