//! What a server does for workers and clients of older releases. See docs/design/mixed-versions.md.

pub(crate) mod clients;
pub(crate) mod workers;
