//! Tests `inspect` with components in text format and with invalid files.

mod any_bytes;
mod capabilities;
mod components;
mod requirements;
mod support;
mod volumes;
