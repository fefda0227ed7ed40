//! Finds a request line at any position of a body, as Python's `http.server` would accept it. Pure.

/// How the current line ends so far.
#[derive(Debug, Default, Clone)]
pub struct RequestScan {
    /// The last bytes of the current word, if one has begun.
    tail: Option<u32>,
    version: Version,
    /// The word before ends with `GET`, the only method of HTTP/0.9, which has no version. A handler may accept any word as its target.
    follows_get: bool,
    /// The last complete word would end a request line.
    is_complete: bool,
    has_earlier_word: bool,
}

/// How far the current word is a version.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Version {
    #[default]
    Start,
    /// So many bytes of `HTTP/`.
    Name(usize),
    Major,
    Complete,
    Other,
}

const NAME: &[u8] = b"HTTP/";

impl RequestScan {
    /// Whether `bytes` continue the body to the end of a request line.
    pub fn finds_request(&mut self, bytes: &[u8]) -> bool {
        bytes.iter().any(|&byte| self.read(byte))
    }

    /// Whether a line break would now complete a request line.
    pub fn is_at_request(&self) -> bool {
        self.clone().read(b'\n')
    }

    fn read(&mut self, byte: u8) -> bool {
        if !matches!(byte, 9..=13 | 28..=32 | 0x85 | 0xa0) {
            let tail = self.tail.unwrap_or(0) << 8 | u32::from(byte);
            (self.tail, self.version) = (Some(tail), self.version.after(byte));
        } else if let Some(tail) = self.tail {
            let is_complete = self.follows_get || self.version == Version::Complete && self.has_earlier_word;
            *self = Self { is_complete, follows_get: tail.to_be_bytes().ends_with(b"GET"), has_earlier_word: true, ..Self::default() };
        }
        byte == b'\n' && std::mem::take(self).is_complete
    }
}

impl Version {
    fn after(self, byte: u8) -> Self {
        // Older versions of Python take whatever `int` accepts.
        let is_of_number = matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'_');
        match (self, byte) {
            (Self::Start, b'H') => Self::Name(1),
            (Self::Name(count), _) if NAME.get(count) == Some(&byte) => Self::Name(count + 1),
            (Self::Name(count), _) if count == NAME.len() && is_of_number => Self::Major,
            (Self::Major | Self::Complete, _) if is_of_number => self,
            (Self::Major, b'.') => Self::Complete,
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
            (b"0123GET admin\r\n", true),
            (b"DELETE /admin HTTP/+1.0_1\n", true),
            (b"DELETE /admin HTTP/-1.-0\n", true),
            (b"GET caf\xe9\n", true),
            (b"GET \"?id=5\n", true),
            (b"GET \x01 \n", true),
            (b"BUDGET for 2026\nwe support HTTP/2\nHTTP/1.1\nGET \n/a\n", false),
            (b"\"GET /admin HTTP/1.1\" 200\nuse GET /users for that\n", false),
        ] {
            for split in 0..body.len() {
                let (mut scan, (first, second)) = (RequestScan::default(), body.split_at(split));
                assert_eq!(scan.finds_request(first) || scan.finds_request(second), expected, "{} at {split}", body.escape_ascii());
            }
        }
    }
}
