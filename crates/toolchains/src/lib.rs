//! Turns programs in JavaScript, Python, Go and Rust into components, on the user's machine. Nodes do not use this crate.
//!
//! The runtimes of the languages are in the directories beside `src/`. The `shoal` binary carries their sources, and unpacks them into the user's cache.
//! Their compiled parts are the [`engines`], which the binary does not contain.

mod authorities;
mod cache;
pub mod core_module;
pub mod engines;
mod error;
pub mod go;
pub mod javascript;
mod language;
mod progress;
pub mod python;
pub mod rust;
mod unsupported;

pub use cache::is_installed;
pub use error::Error;
pub use language::Language;
pub use progress::{Download, Progress};
pub use unsupported::Unsupported;
