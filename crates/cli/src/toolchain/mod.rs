//! The toolchains that turn a program into a component. Their sources are in `toolchains/`, and the program carries them.

mod cache;
pub mod go;
pub mod javascript;
mod language;
pub mod python;

pub use cache::is_installed;
pub use language::Language;
