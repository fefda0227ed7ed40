//! The size of this machine, as the factor by which a node multiplies its limits for sandboxes and connections.

use rustix::process::{Resource, getrlimit};

/// The base limits are more than four cores can use.
const CORES_PER_UNIT: u64 = 4;

/// Leaves most memory to the guests when all connections are open.
const MEMORY_BYTES_PER_UNIT: u64 = 3 << 30;

/// The base limits allow about 24,000 connections, and upstreams may take another quarter of the files.
const FILES_PER_UNIT: u64 = 32_768;

/// 8,000 sandboxes reserve half of a 47-bit address space.
const FACTOR_MAX: u64 = 8;

/// From 1 to 8, by the scarcest of cores, memory and open files. Respects the limits of a container.
pub fn size_factor() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    factor(cores, crate::available_memory_bytes(), getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

fn factor(cores: u64, memory_bytes: u64, files: u64) -> u32 {
    (cores / CORES_PER_UNIT).min(memory_bytes / MEMORY_BYTES_PER_UNIT).min(files / FILES_PER_UNIT).clamp(1, FACTOR_MAX) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_resource_decides() {
        for (cores, gibibytes, files, expected) in [
            (2, 1, 1_024, 1),
            (2, 256, 1 << 20, 1),
            (16, 15, 1 << 20, 4),
            (64, 256, u64::MAX, 8),
            (64, 7, 1 << 20, 2),
            (64, 256, 65_536, 2),
        ] {
            assert_eq!(factor(cores, gibibytes << 30, files), expected, "{cores} cores, {gibibytes} GiB, {files} files");
        }
    }
}
