//! Manifest files as text: encodings, YAML parsing, and error rendering.

pub mod render;
pub mod text;
pub(crate) mod tree;
pub mod yaml;
