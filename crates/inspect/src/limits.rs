//! Limits for reading a component, each with its reason. They cannot be configured.

/// Largest component in bytes. The largest known one, a Python interpreter with libraries, has 60 MiB. Equals the
/// upload limit.
pub const COMPONENT_BYTES_MAX: u64 = 256 << 20;

/// Deepest nesting of components. Composition tools create two or three levels.
pub const NESTING_MAX: usize = 32;

/// Most imports or exports of a component. WASI has about forty interfaces.
pub const EXTERNS_MAX: usize = 1_000;

/// Longest import or export name in bytes. Names appear in tables and are stored with the revision.
pub const NAME_BYTES_MAX: usize = 512;

/// Most nested type declarations that are validated here. wasmparser recurses without a limit, so three bytes per level
/// could overflow the stack. Deeper nesting is left to the compiler, which runs in its own process.
pub const NESTED_TYPES_MAX: usize = 256;

/// Most core modules, and most direct inner components, of one component. The compiler's limit of 1,000 includes the outer component.
pub const MODULES_MAX: usize = 999;

/// Core modules per sandbox. Each composed part needs three to fourteen; they cost no reserved memory.
pub const CORE_INSTANCES_MAX: u32 = 200;

/// Memories per sandbox: one per composed part. Each takes one of the 1,000 memory slots of the pool, and one instance
/// may run a hundred requests at once.
pub const MEMORIES_MAX: u32 = 8;

/// Tables of one sandbox: two per part.
pub const TABLES_MAX: u32 = 16;

/// Elements per table, one for each function called through a pointer. Interpreters need 10,000, servers of 30 MB, such
/// as .NET, over 20,000.
pub const TABLE_ELEMENTS_MAX: u32 = 100_000;

/// Most producer names that are read to guess the language; composed components repeat them.
pub const PRODUCERS_MAX: usize = 64;

/// Code of a core module from which it is compiled once for all components: about half a second of the compiler.
pub const SHARED_CODE_BYTES_MIN: u32 = 256 << 10;

/// Most such modules of one component. Each is a file and three memory maps. Python has four.
pub const SHARED_MODULES_MAX: usize = 16;
