//! Finds a request line at any position of a body, as Python's `http.server` would accept it. Pure.

/// How the current line ends so far.
#[derive(Debug, Default, Clone)]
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
    /// A scheme, or the first element.
    Name,
    /// No route has such an element, but `..` may still remove it.
    Other,
    Path,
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
            self.target = self.target.map(|target| target.after(tail.to_be_bytes()));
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
    /// `tail` is the end of the word, with the new byte.
    fn after(self, tail: [u8; 4]) -> Self {
        match (self, tail[3]) {
            (Self::Path, _) | (Self::Start, b'/') | (Self::Name, b'/' | b'?' | b'#' | b';') => Self::Path,
            (Self::Other, _) if tail.ends_with(b"..") || tail.ends_with(b"%2") => Self::Path,
            // Python's parser of URLs drops leading control characters.
            (Self::Start, 0..=31) => Self::Start,
            (Self::Start | Self::Name, byte) if byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,=:@".contains(&byte) => Self::Name,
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
            (b"GET \x01/admin\n", true),
            (b"0123GET admin\r\n", true),
            (b"GET ./2fa?\"\n", true),
            (b"GET 2026\n", true),
            (b"GET \xff/../admin\n", true),
            (b"GET \"%2F%2e%2e%2Fadmin\n", true),
            (b"filename=\"BUDGET 2026.xlsx\"\r\n{\"title\": \"TARGET x86\"}\n", false),
            (b"BUDGET for 2026\nwe support HTTP/2\nHTTP/1.1\nGET \xff/a\n", false),
            (b"\"GET /admin HTTP/1.1\" 200\nuse GET /users for that\n", false),
        ] {
            for split in 0..body.len() {
                let (mut scan, (first, second)) = (RequestScan::default(), body.split_at(split));
                assert_eq!(scan.finds_request(first) || scan.finds_request(second), expected, "{} at {split}", body.escape_ascii());
            }
        }
    }
}
