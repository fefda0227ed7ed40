//! How a toolchain reports progress to its caller.

/// Receives a line for the user before each slow step.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);

/// Receives the downloaded bytes of an engine archive, and their total if it is known.
pub type Download<'a> = registry::Progress<'a>;
