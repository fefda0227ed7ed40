//! A page of keys or of changes, as a bucket answers `GET /?values=true`.

use serde::Deserialize;

#[derive(Deserialize)]
pub struct Page {
    pub items: Vec<Item>,
    /// The `since` of the changes after this page.
    pub revision: u64,
    /// Set if more keys follow.
    pub cursor: Option<String>,
}

#[derive(Deserialize)]
pub struct Item {
    pub key: String,
    pub version: u64,
    /// None for a key that was deleted or has expired.
    pub value: Option<String>,
}

/// Percent-encodes a cursor for a query.
pub fn encode(text: &str) -> String {
    text.bytes().map(|byte| if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}
