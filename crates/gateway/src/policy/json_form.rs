//! Finds `_method` at the top level of a JSON object, where Laravel accepts it, while the body streams. Pure.

use http::Method;

/// Longer than any method in which every letter is escaped.
const STRING_BYTES_MAX: usize = 256;

/// Does not validate: a server takes no method from invalid JSON.
#[derive(Debug, Default)]
pub(super) struct JsonScanner {
    depth: usize,
    /// The start of the current string, with its opening quote. Empty outside strings.
    string: Vec<u8>,
    is_escaped: bool,
    /// The last string was `_method`, and no comma has followed.
    expects_method: bool,
}

impl JsonScanner {
    /// False if the next `chunk` of the body completes a `forbidden` method.
    pub(super) fn admits(&mut self, chunk: &[u8], forbidden: &[Method]) -> bool {
        chunk.iter().all(|&byte| self.read(byte).is_none_or(|name| !forbidden.iter().any(|one| one.as_str().eq_ignore_ascii_case(&name))))
    }

    /// Returns the value of `_method` at its closing quote.
    fn read(&mut self, byte: u8) -> Option<String> {
        if self.string.is_empty() {
            match byte {
                b'"' => self.string.push(byte),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b',' => self.expects_method = false,
                _ => {}
            }
            return None;
        }
        if self.string.len() < STRING_BYTES_MAX {
            self.string.push(byte);
        }
        let is_end = byte == b'"' && !self.is_escaped;
        self.is_escaped = byte == b'\\' && !self.is_escaped;
        if !is_end {
            return None;
        }
        let text = if self.depth == 1 { serde_json::from_slice::<String>(&self.string).ok() } else { None };
        self.string.clear();
        let is_method = std::mem::replace(&mut self.expects_method, text.as_deref() == Some("_method"));
        text.filter(|_| is_method)
    }
}
