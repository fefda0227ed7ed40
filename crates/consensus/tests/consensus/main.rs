//! Tests of the public API. One binary, because each takes minutes to compile.

mod compaction;
mod damage;
mod disk_reserve;
mod durability;
mod log_equivalence;
mod proposing;
mod recovery;
mod support;
