//! Settings of the engine and the system resources they require.

use std::{fmt, fs, net::SocketAddr, time::Duration};

use rustix::{mm, process, system};

use crate::limits;

/// The engine settings of a node. [`Settings::for_this_machine`] adapts them to the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Maximum number of concurrent sandboxes.
    pub slots: u32,
    /// Multiplies the limits for warm slots, outgoing requests and outgoing connections.
    pub size_factor: u32,
    /// Number of open code files for which resources are planned.
    pub codes: u32,
    /// Maximum memory per sandbox in bytes.
    pub slot_memory_bytes_max: usize,
    /// Epoch interval, after which a computing guest yields.
    pub tick: Duration,
    /// Whether guests that compute move to the background pool. Without it, where a guest runs does not depend on
    /// measured time.
    pub background_pool: bool,
    /// Time limit for work after a complete response.
    pub after_response: Duration,
    /// Idle timeout of reusable sandboxes.
    pub reuse_idle_timeout: Duration,
    /// How memory is allocated.
    pub allocator: Allocator,
    /// How used memory is reset.
    pub dirty_pages: DirtyPages,
    /// The memory of the node in bytes; 0 if it is unknown.
    pub memory_bytes: u64,
    /// Sockets of the gateway. Guests need an egress rule with the address. An unspecified address stands for all
    /// addresses of this machine.
    pub restricted_sockets: Vec<SocketAddr>,
    /// Ports of the control plane on this machine. Guests can never reach them.
    pub blocked_ports: Vec<u16>,
}

/// How memories and stacks are allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allocator {
    /// Reserved at start and reused: 3 to 4 times cheaper per request.
    Pool,
    /// Mapped per sandbox, for machines with too little address space.
    OnDemand,
}

/// How the written pages of a memory are reset for the next guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirtyPages {
    /// Clears the pages that the kernel lists as written, which halves the cost of a request. Requires wasmtime
    /// 48.0.11: 48.0.8 misses pages that are swapped out or migrating, and the next guest could read them.
    PagemapScan,
    /// Unmaps the whole memory.
    ResetAll,
}

/// System resources that the settings require.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SystemRequirements {
    /// Memory maps (`vm.max_map_count`).
    pub maps: u64,
    /// Open files (`RLIMIT_NOFILE`).
    pub files: u64,
    /// Address space to reserve, in bytes.
    pub address_bytes: u64,
    slots: u32,
    codes: u32,
}

impl Settings {
    /// The default settings, reduced to what this machine supports.
    pub fn for_this_machine() -> Self {
        Self::for_size(1)
    }

    /// The same with `size_factor` times the default limits.
    pub fn for_size(size_factor: u32) -> Self {
        Machine::probe().settings(size_factor)
    }

    /// The written memory of a sandbox that is cleared in place, without a system call that interrupts the other cores.
    pub(crate) fn keep_resident_bytes(&self) -> usize {
        // Without a list of the written pages, all of it would be cleared.
        if self.dirty_pages == DirtyPages::ResetAll {
            return limits::KEEP_RESIDENT_BYTES_MIN;
        }
        let per_slot = self.memory_bytes / limits::KEEP_RESIDENT_MEMORY_DIVISOR / u64::from(self.slots.max(1));
        usize::try_from(per_slot).unwrap_or(usize::MAX).clamp(limits::KEEP_RESIDENT_BYTES_MIN, limits::KEEP_RESIDENT_BYTES_MAX)
    }

    /// The required system resources.
    pub fn system_requirements(&self) -> SystemRequirements {
        let slots = u64::from(self.slots);
        let codes = u64::from(self.codes);
        SystemRequirements {
            maps: limits::MAPS_BASE + limits::MAPS_PER_SLOT * slots + limits::MAPS_PER_CODE * codes,
            files: limits::FILES_BASE + limits::FILES_PER_SLOT * slots + codes,
            address_bytes: match self.allocator {
                // Each engine has its own pool with all slots.
                Allocator::Pool => 2 * limits::SLOT_RESERVED_BYTES * slots,
                Allocator::OnDemand => 0,
            },
            slots: self.slots,
            codes: self.codes,
        }
    }
}

impl fmt::Display for SystemRequirements {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { maps, files, address_bytes, slots, codes } = self;
        writeln!(
            out,
            "memory maps {maps} = {} + {} x {slots} slots + {} x {codes} components",
            limits::MAPS_BASE,
            limits::MAPS_PER_SLOT,
            limits::MAPS_PER_CODE
        )?;
        writeln!(out, "open files {files} = {} + {} x {slots} slots + {codes} components", limits::FILES_BASE, limits::FILES_PER_SLOT)?;
        write!(out, "address space {} GiB", address_bytes >> 30)
    }
}

/// Limits of the machine.
#[derive(Debug, Clone, Copy)]
struct Machine {
    maps_max: u64,
    files_max: u64,
    kernel: (u32, u32),
    pagemap: bool,
}

impl Machine {
    fn probe() -> Self {
        let maps_max = fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|text| text.trim().parse().ok());
        Self {
            maps_max: maps_max.unwrap_or(65_530),
            files_max: process::getrlimit(process::Resource::Nofile).current.unwrap_or(u64::MAX),
            kernel: kernel_version(&system::uname().release().to_string_lossy()),
            // Not readable after a change of the user, or in a container without /proc.
            pagemap: fs::File::open("/proc/self/pagemap").is_ok(),
        }
    }

    fn settings(self, size_factor: u32) -> Settings {
        let mut settings = Settings {
            slots: limits::SLOTS_DEFAULT.saturating_mul(size_factor),
            size_factor,
            codes: limits::CODES_DEFAULT,
            slot_memory_bytes_max: limits::SLOT_MEMORY_BYTES_MAX,
            tick: limits::TICK,
            background_pool: true,
            after_response: limits::AFTER_RESPONSE,
            reuse_idle_timeout: limits::REUSE_IDLE_TIMEOUT,
            allocator: Allocator::Pool,
            dirty_pages: self.dirty_pages(),
            memory_bytes: 0,
            restricted_sockets: Vec::new(),
            blocked_ports: Vec::new(),
        };
        // The threads and heaps of a large machine need more maps too.
        let with_reserve = Self { maps_max: self.maps_max.saturating_sub(limits::MAPS_BASE * u64::from(size_factor)), ..self };
        let can_commit = |slots: u32| can_map(limits::SLOT_WRITABLE_BYTES * u64::from(slots), mm::ProtFlags::READ | mm::ProtFlags::WRITE);
        while settings.slots > limits::SLOTS_DEFAULT
            && !(with_reserve.satisfies(settings.system_requirements()) && can_commit(settings.slots))
        {
            settings.slots -= limits::SLOTS_DEFAULT;
        }
        while !self.satisfies(settings.system_requirements()) && settings.slots > limits::SLOTS_MIN {
            settings.slots = (settings.slots / 2).max(limits::SLOTS_MIN);
            settings.codes = (settings.codes / 2).max(limits::SLOTS_MIN);
        }
        if !can_reserve_address_space(settings.system_requirements().address_bytes) {
            settings.allocator = Allocator::OnDemand;
        }
        settings
    }

    fn satisfies(self, needs: SystemRequirements) -> bool {
        needs.maps <= self.maps_max && needs.files <= self.files_max && can_reserve_address_space(needs.address_bytes)
    }

    /// The kernel supports `PAGEMAP_SCAN` since 6.7.
    fn dirty_pages(self) -> DirtyPages {
        if self.pagemap && self.kernel >= (6, 7) { DirtyPages::PagemapScan } else { DirtyPages::ResetAll }
    }
}

/// `6.18.44-generic` is (6, 18); an invalid version is (0, 0).
fn kernel_version(release: &str) -> (u32, u32) {
    let mut numbers = release.split(|mark: char| !mark.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// Whether one range of `bytes` can be reserved, as the pool does. Some CPUs have 39-bit addresses, and RLIMIT_AS may
/// be set.
fn can_reserve_address_space(bytes: u64) -> bool {
    can_map(bytes, mm::ProtFlags::empty())
}

fn can_map(bytes: u64, protection: mm::ProtFlags) -> bool {
    let Ok(length) = usize::try_from(bytes) else { return false };
    if length == 0 {
        return true;
    }
    // SAFETY: the mapping is new, private and never accessed, its address is not shared, and it is unmapped with the same
    // length.
    unsafe {
        match mm::mmap_anonymous(std::ptr::null_mut(), length, protection, mm::MapFlags::PRIVATE | mm::MapFlags::NORESERVE) {
            Ok(address) => mm::munmap(address, length).is_ok(),
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_pagemap_scan_on_new_kernels() {
        let check = |release: &str, expected| {
            let machine = Machine { maps_max: 65_530, files_max: 1_024, kernel: kernel_version(release), pagemap: true };
            assert_eq!(machine.dirty_pages(), expected, "{release}");
            assert_eq!(Machine { pagemap: false, ..machine }.dirty_pages(), DirtyPages::ResetAll);
        };
        check("6.18.44-fc-v669", DirtyPages::PagemapScan);
        check("6.7.0", DirtyPages::PagemapScan);
        check("6.6.99", DirtyPages::ResetAll);
        check("5.15.0-generic", DirtyPages::ResetAll);
        check("unknown", DirtyPages::ResetAll);
    }

    #[test]
    fn unused_slots_keep_at_most_an_eighth_of_the_memory() {
        let settings = Machine { maps_max: 65_530, files_max: 1 << 20, kernel: (6, 18), pagemap: true }.settings(1);
        for (gibibytes, expected_kib) in [(0, 256), (1, 256), (4, 524), (8, 1_048), (64, 2_048)] {
            let settings = Settings { memory_bytes: gibibytes << 30, ..settings.clone() };
            assert_eq!(settings.keep_resident_bytes() >> 10, expected_kib, "{gibibytes} GiB");
            assert_eq!(Settings { dirty_pages: DirtyPages::ResetAll, ..settings }.keep_resident_bytes() >> 10, 256);
        }
    }

    #[test]
    fn displays_system_requirements() {
        let settings = Settings {
            slots: 10,
            size_factor: 1,
            codes: 1_000,
            slot_memory_bytes_max: 1,
            tick: limits::TICK,
            background_pool: true,
            after_response: limits::AFTER_RESPONSE,
            reuse_idle_timeout: limits::REUSE_IDLE_TIMEOUT,
            allocator: Allocator::Pool,
            dirty_pages: DirtyPages::ResetAll,
            memory_bytes: 0,
            restricted_sockets: Vec::new(),
            blocked_ports: Vec::new(),
        };
        let needs = settings.system_requirements();
        assert_eq!((needs.maps, needs.files, needs.address_bytes >> 30), (5_140, 1_276, 80));
        assert!(needs.to_string().contains("memory maps 5140 = 2000 + 14 x 10 slots + 3 x 1000 components"), "{needs}");
        assert_eq!(Settings { allocator: Allocator::OnDemand, ..settings }.system_requirements().address_bytes, 0);
    }

    /// A process with the usual 1,024 files still gets a useful number of slots.
    #[test]
    fn reduces_slots_on_small_machines() {
        let machine = Machine { maps_max: 65_530, files_max: 1_024, kernel: (6, 18), pagemap: true };
        let settings = machine.settings(1);
        assert_eq!((settings.slots, settings.codes), (250, 250));
        assert!(settings.system_requirements().files <= 1_024);
        let crowded = Machine { maps_max: 10, ..machine }.settings(1);
        assert_eq!((crowded.slots, crowded.codes), (limits::SLOTS_MIN, limits::SLOTS_MIN));
    }

    #[test]
    fn adds_slots_on_large_machines_as_far_as_memory_maps_allow() {
        for (size_factor, maps_max, slots) in
            [(1, 1 << 20, 1_000), (2, 65_530, 2_000), (5, 65_530, 3_000), (8, 50_000, 2_000), (8, 19_000, 1_000)]
        {
            let settings = Machine { maps_max, files_max: 1 << 20, kernel: (6, 18), pagemap: true }.settings(size_factor);
            assert_eq!((settings.slots, settings.codes), (slots, limits::CODES_DEFAULT), "{size_factor}, {maps_max} maps");
        }
    }

    #[test]
    fn finds_settings_for_this_machine() {
        let settings = Settings::for_this_machine();
        assert!((limits::SLOTS_MIN..=limits::SLOTS_DEFAULT).contains(&settings.slots), "{settings:?}");
    }
}
