//! What the exporters of spans and logs share: their settings, and requests to a collector.

pub(crate) mod client;
pub(crate) mod settings;
