//! What a server does for workers and clients of older releases. See docs/design/mixed-versions.md.

pub(crate) mod clients;
pub(crate) mod indexes;
pub(crate) mod why;
pub(crate) mod workers;
