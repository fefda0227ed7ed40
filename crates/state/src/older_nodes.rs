//! What the state does for nodes of older releases. See docs/design/mixed-versions.md.

pub mod requirements;
pub mod starts;
