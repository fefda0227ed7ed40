//! Configures wasmtime: one engine per kind of component, with the same code generation settings for serving and
//! compiling.

use std::{
    hash::{Hash, Hasher},
    num::NonZeroUsize,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use sha2::{Digest, Sha256};
use wasmtime::{Config, Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, WasmBacktraceDetails, WasmFeatures};

use crate::{
    error::StartError,
    limits,
    settings::{Allocator, DirtyPages, Settings},
};

/// The engine that a component needs. The engines cannot run each other's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EngineKind {
    /// WASI 0.2 without async features: the engine without concurrency support, on which a request costs a third less.
    Wasi02,
    /// WASI 0.3, or any async feature.
    Wasi03,
}

impl EngineKind {
    pub(crate) const ALL: [Self; 2] = [Self::Wasi02, Self::Wasi03];

    fn features(self) -> WasmFeatures {
        match self {
            Self::Wasi02 => inspect::WASM_FEATURES.difference(WasmFeatures::CM_ASYNC),
            Self::Wasi03 => inspect::WASM_FEATURES,
        }
    }

    pub(crate) fn extra_stack_bytes(self) -> usize {
        if self == Self::Wasi03 { limits::DEEP_STACK_BYTES } else { 0 }
    }
}

/// Number of cores that a compilation uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Threads {
    /// One core: the node also serves requests.
    One,
    /// All cores: the node waits for the result.
    EveryCore,
}

/// A setting of the whole process, because it is a part of the [`compatibility_key`].
static HAS_SOURCE_LINES: AtomicBool = AtomicBool::new(false);

/// Gives backtraces the files and lines from the debug information of guests, which this process then parses. Only for a node whose guests
/// are its user's own. Every process of the node must call it before it uses any code.
pub fn enable_source_lines() {
    HAS_SOURCE_LINES.store(true, Relaxed);
}

/// See [`enable_source_lines`].
pub fn has_source_lines() -> bool {
    HAS_SOURCE_LINES.load(Relaxed)
}

/// All settings that affect code generation. Engines that differ here reject each other's code.
fn codegen_config(kind: EngineKind) -> Config {
    let mut config = Config::new();
    config
        .wasm_features(WasmFeatures::all(), false)
        .wasm_features(kind.features(), true)
        // Interrupts guests that compute; no measurable cost in code that calls the host.
        .epoch_interruption(true)
        // Without it a WASI 0.2 request costs a third less.
        .concurrency_support(kind == EngineKind::Wasi03)
        // Function names come from the name section in either case.
        .wasm_backtrace_details(if has_source_lines() { WasmBacktraceDetails::Enable } else { WasmBacktraceDetails::Disable })
        .wasm_backtrace_max_frames(NonZeroUsize::new(limits::BACKTRACE_FRAMES_MAX))
        .max_wasm_stack(limits::GUEST_STACK_BYTES + kind.extra_stack_bytes())
        .async_stack_size(limits::STACK_BYTES + kind.extra_stack_bytes())
        // Or the pool would keep the memory of deep stacks. A shared sandbox pays for this once.
        .async_stack_zeroing(kind.extra_stack_bytes() > 0);
    config
}

pub(crate) fn serving_engine(kind: EngineKind, settings: &Settings) -> Result<Engine, StartError> {
    let mut config = codegen_config(kind);
    if settings.allocator == Allocator::Pool {
        config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool_config(kind, settings)));
    }
    let failed = |error: wasmtime::Error| StartError::Engine { slots: settings.slots, reason: format!("{error:#}") };
    Engine::new(&config).map_err(failed)
}

/// An engine that only compiles. It reserves no address space for sandboxes.
pub(crate) fn compiling_engine(kind: EngineKind, threads: Threads) -> Result<Engine, wasmtime::Error> {
    let mut config = codegen_config(kind);
    config.parallel_compilation(threads == Threads::EveryCore);
    Engine::new(&config)
}

/// 16 hex digits that identify compatible code: version, settings, target and CPU features.
pub(crate) fn compatibility_key(kind: EngineKind) -> &'static str {
    static KEYS: [OnceLock<String>; 2] = [OnceLock::new(), OnceLock::new()];
    KEYS[kind as usize].get_or_init(|| {
        let engine = compiling_engine(kind, Threads::One).expect("the settings are valid on every supported machine, as a test checks");
        compatibility_key_of(&engine)
    })
}

pub(crate) fn compatibility_key_of(engine: &Engine) -> String {
    let mut hasher = StableHasher(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.0.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Each pool can hold every slot, because one kind may use all of them. Slots are counted over both pools.
fn pool_config(kind: EngineKind, settings: &Settings) -> PoolingAllocationConfig {
    let slots = settings.slots;
    let (stacks, keep_resident_bytes) = match kind {
        EngineKind::Wasi02 => (slots, settings.keep_resident_bytes()),
        // These sandboxes usually serve many requests, so their reset costs little.
        EngineKind::Wasi03 => (slots.saturating_mul(limits::STACKS_PER_CONCURRENT_SLOT), limits::KEEP_RESIDENT_BYTES_MIN),
    };
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        // Core instances are allocated on the heap.
        .total_core_instances(slots.saturating_mul(limits::CORE_INSTANCES_PER_COMPONENT_MAX))
        .total_memories(slots)
        .total_tables(slots.saturating_mul(2))
        .total_stacks(stacks)
        .total_gc_heaps(slots)
        .max_memory_size(settings.slot_memory_bytes_max)
        .table_elements(limits::TABLE_ELEMENTS_MAX)
        .max_core_instances_per_component(limits::CORE_INSTANCES_PER_COMPONENT_MAX)
        .max_memories_per_component(limits::MEMORIES_PER_COMPONENT_MAX)
        .max_tables_per_component(limits::TABLES_PER_COMPONENT_MAX)
        .max_memories_per_module(limits::MEMORIES_PER_COMPONENT_MAX)
        .max_tables_per_module(limits::TABLES_PER_COMPONENT_MAX)
        .max_core_instance_size(limits::INSTANCE_METADATA_BYTES_MAX)
        .max_component_instance_size(limits::INSTANCE_METADATA_BYTES_MAX)
        .max_unused_warm_slots(limits::WARM_SLOTS_MAX.saturating_mul(settings.size_factor).min(slots))
        .linear_memory_keep_resident(keep_resident_bytes)
        .table_keep_resident(limits::TABLE_KEEP_RESIDENT_BYTES)
        .pagemap_scan(match settings.dirty_pages {
            DirtyPages::PagemapScan => Enabled::Auto,
            DirtyPages::ResetAll => Enabled::No,
        });
    pool
}

/// File names must be stable; the standard hasher may change between releases.
struct StableHasher(Sha256);

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        u64::from_le_bytes(digest[..8].try_into().expect("a sha256 has more than 8 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares both allocators and both thread counts.
    #[test]
    fn engines_of_one_kind_share_compatibility_key() {
        let settings = Settings { slots: 16, ..Settings::for_this_machine() };
        for kind in EngineKind::ALL {
            let pooled = serving_engine(kind, &Settings { allocator: Allocator::Pool, ..settings.clone() }).unwrap();
            let on_demand = serving_engine(kind, &Settings { allocator: Allocator::OnDemand, ..settings.clone() }).unwrap();
            let expected = compatibility_key(kind);
            assert_eq!(expected.len(), 16);
            for engine in
                [pooled, on_demand, compiling_engine(kind, Threads::EveryCore).unwrap(), compiling_engine(kind, Threads::One).unwrap()]
            {
                assert_eq!(compatibility_key_of(&engine), expected, "{kind:?}");
            }
        }
        assert_ne!(compatibility_key(EngineKind::Wasi02), compatibility_key(EngineKind::Wasi03));
    }
}
