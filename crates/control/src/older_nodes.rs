//! What the control plane does for nodes of older releases. See docs/design/mixed-versions.md.

pub mod admission;
pub mod gates;
mod stale_marks;
pub mod why;
pub mod workers;
