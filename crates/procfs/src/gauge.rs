//! How much more memory this node may allocate before the kernel kills one of its processes.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
};

use crate::memory::{available_memory_bytes, kibibytes_field, limited_groups};

/// The lines of `memory.stat` with what the kernel cannot reclaim. Version 1 has a `shmem` too, without the groups below.
const UNRECLAIMABLE_V1: &[&str] = &["total_rss", "total_shmem"];
const UNRECLAIMABLE_V2: &[&str] = &["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"];

/// A tenth of the memory, and at most this much, is left for the code in the page cache and for growth between two readings.
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Keeps its files open, so it works in a process that has given up the right to open them.
#[derive(Debug)]
pub struct MemoryGauge {
    total_bytes: u64,
    machine: Option<File>,
    process: Option<File>,
    /// `memory.stat` and the limit of each control group that has one.
    groups: Vec<(File, u64)>,
}

impl MemoryGauge {
    pub fn open() -> Self {
        let machine = File::open("/proc/meminfo").ok();
        let installed = machine.as_ref().map_or(0, |file| kibibytes_field(&read(file), "MemTotal:"));
        let limited = limited_groups(|path| fs::read_to_string(path).ok()).into_iter().filter(|(_, limit)| *limit < installed);
        let groups = limited.filter_map(|(group, limit)| Some((File::open(group.join("memory.stat")).ok()?, limit))).collect();
        Self { total_bytes: available_memory_bytes(), machine, process: File::open("/proc/self/status").ok(), groups }
    }

    /// Of the machine, or the lowest limit.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// What is free beyond the margin; negative within it. `None` where the kernel does not report it.
    pub fn spare_bytes(&self) -> Option<i64> {
        let machine = Some(read(self.machine.as_ref()?)).filter(|text| text.contains("MemAvailable:"))?;
        let of_groups = self.groups.iter().map(|(stat, limit)| limit.saturating_sub(unreclaimable_bytes(&read(stat))));
        let free = of_groups.fold(kibibytes_field(&machine, "MemAvailable:"), u64::min);
        free.checked_signed_diff(self.margin_bytes())
    }

    pub fn margin_bytes(&self) -> u64 {
        (self.total_bytes / 10).min(MARGIN_BYTES_MAX)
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
    fn each_reading_is_new() {
        let gauge = MemoryGauge::open();
        let before = gauge.own_bytes().unwrap();
        let _touched = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(gauge.own_bytes().unwrap() > before + (32 << 20) && gauge.spare_bytes().unwrap() < gauge.total_bytes().cast_signed());
    }
}
