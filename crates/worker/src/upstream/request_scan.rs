//! Finds a request line at any position of a body, as Python's `http.server` would accept it. Pure.

/// How the current line ends so far.
#[derive(Debug, Default)]
pub struct RequestScan {
    /// The last bytes of the current word, if one has begun.
    tail: Option<u32>,
    version: Version,
    /// Set if the word before ends with `GET`, the only method of HTTP/0.9, which has no version.
    target: Option<Target>,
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

/// How far the current word is a path. A handler may ignore a scheme, and whether the path starts with a slash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Start,
    /// The first element has no letter so far, as in `BUDGET 2026`.
    Number,
    /// A scheme, or the first element.
    Name,
    Path,
}

const NAME: &[u8] = b"HTTP/";

impl RequestScan {
    /// Whether `bytes` continue the body to the end of a request line.
    pub fn finds_request(&mut self, bytes: &[u8]) -> bool {
        bytes.iter().any(|&byte| self.read(byte))
    }

    fn read(&mut self, byte: u8) -> bool {
        if !matches!(byte, 9..=13 | 28..=32 | 0x85 | 0xa0) {
            self.tail = Some(self.tail.unwrap_or(0) << 8 | u32::from(byte));
            (self.version, self.target) = (self.version.after(byte), self.target.and_then(|target| target.after(byte)));
        } else if let Some(tail) = self.tail {
            let is_complete =
                matches!(self.target, Some(Target::Name | Target::Path)) || self.version == Version::Complete && self.has_earlier_word;
            let target = tail.to_be_bytes().ends_with(b"GET").then_some(Target::Start);
            *self = Self { is_complete, target, has_earlier_word: true, ..Self::default() };
        }
        byte == b'\n' && std::mem::take(self).is_complete
    }
}

impl Version {
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Start, b'H') => Self::Name(1),
            (Self::Name(count), _) if NAME.get(count) == Some(&byte) => Self::Name(count + 1),
            (Self::Name(count), b'0'..=b'9') if count == NAME.len() => Self::Major,
            (Self::Major | Self::Complete, b'0'..=b'9') => self,
            (Self::Major, b'.') => Self::Complete,
            _ => Self::Other,
        }
    }
}

impl Target {
    fn after(self, byte: u8) -> Option<Self> {
        match (self, byte) {
            (Self::Path, _) | (Self::Start, b'/') | (Self::Name, b'/' | b'?' | b'#' | b';') => Some(Self::Path),
            // Python's parser of URLs drops leading control characters.
            (Self::Start, 0..=31) | (Self::Name, b':') | (Self::Number, b'/') => Some(Self::Start),
            (_, b'a'..=b'z' | b'A'..=b'Z' | b'%') => Some(Self::Name),
            (_, b'0'..=b'9' | b'+' | b'-' | b'.' | b'_' | b'~') => Some(if self == Self::Name { self } else { Self::Number }),
            _ => None,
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
            (b"GET \x01/admin\n", true),
            (b"0123GET admin\r\n", true),
            (b"GET ./2fa?\"\n", true),
            (b"filename=\"BUDGET 2026.xlsx\"\r\n{\"title\": \"TARGET x86\"}\n", false),
            (b"BUDGET 2026/27\nwe support HTTP/2\nHTTP/1.1\nGET \xff/a\n", false),
            (b"\"GET /admin HTTP/1.1\" 200\nuse GET /users for that\n", false),
        ] {
            for split in 0..body.len() {
                let (mut scan, (first, second)) = (RequestScan::default(), body.split_at(split));
                assert_eq!(scan.finds_request(first) || scan.finds_request(second), expected, "{} at {split}", body.escape_ascii());
            }
        }
    }
}
