//! Finds a request line at any position of a body, as Python's `http.server` would accept it. Pure.

/// How the current line ends so far.
#[derive(Debug, Default)]
pub struct RequestScan {
    word: Word,
    /// The last bytes of `word`.
    tail: u32,
    /// The word before `word` ends with `GET`, the only method of HTTP/0.9, which has no version.
    follows_get: bool,
    /// The last complete word of the line would end a request line.
    is_complete: bool,
    has_earlier_word: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Word {
    #[default]
    Empty,
    /// So many bytes of `HTTP/`.
    Name(usize),
    Major,
    Version,
    /// Printable, and without a slash so far.
    Text,
    Path,
    Other,
}

const NAME: &[u8] = b"HTTP/";

impl RequestScan {
    /// Whether `bytes` continue the body to the end of a request line.
    pub fn finds_request(&mut self, bytes: &[u8]) -> bool {
        bytes.iter().any(|&byte| self.read(byte))
    }

    fn read(&mut self, byte: u8) -> bool {
        if !matches!(byte, 9..=13 | 28..=32 | 0x85 | 0xa0) {
            (self.word, self.tail) = (self.word.after(byte, self.follows_get), self.tail << 8 | u32::from(byte));
        } else if self.word != Word::Empty {
            let is_complete = self.word == Word::Path || self.word == Word::Version && self.has_earlier_word;
            *self = Self { is_complete, follows_get: self.tail.to_be_bytes().ends_with(b"GET"), has_earlier_word: true, ..Self::default() };
        }
        byte == b'\n' && std::mem::take(self).is_complete
    }
}

impl Word {
    fn after(self, byte: u8, follows_get: bool) -> Self {
        match (self, byte) {
            (Self::Path, _) => Self::Path,
            // Random bytes must not pass for a path.
            (Self::Empty | Self::Text, b'/') if follows_get => Self::Path,
            (Self::Empty | Self::Text, b'!'..=b'~') if follows_get => Self::Text,
            (Self::Empty, b'H') => Self::Name(1),
            (Self::Name(count), _) if NAME.get(count) == Some(&byte) => Self::Name(count + 1),
            (Self::Name(count), b'0'..=b'9') if count == NAME.len() => Self::Major,
            (Self::Major | Self::Version, b'0'..=b'9') => self,
            (Self::Major, b'.') => Self::Version,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_request_line_wherever_the_body_is_split() {
        for (body, expected) in [
            (&b"0123DELETE /admin HTTP/1.1\r\n"[..], true),
            (b"PURGE\x85admin \t\xa0HTTP/00.9 \n", true),
            (b"POST /admin?GET HTTP/1.1\n", true),
            (b"0123GET \x1c/a\n", true),
            (b"GET x:/admin?\xff\n", true),
            (b"BUDGET 2026\nwe support HTTP/2\nHTTP/1.1\nGET \xff/a\n", false),
            (b"\"GET /admin HTTP/1.1\" 200\nuse GET /users for that\n", false),
        ] {
            for split in 0..body.len() {
                let (mut scan, (first, second)) = (RequestScan::default(), body.split_at(split));
                assert_eq!(scan.finds_request(first) || scan.finds_request(second), expected, "{} at {split}", body.escape_ascii());
            }
        }
    }
}
