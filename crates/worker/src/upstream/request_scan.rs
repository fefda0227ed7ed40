//! Finds a request line at any position of a body, as Python's `http.server` would accept it. Pure.

/// The last eight bytes, with one space for each run of white space.
#[derive(Debug, Default)]
pub struct RequestScan(u64);

impl RequestScan {
    /// Whether `bytes` continue the body to a request line. The end of a connection ends a line too, so it does not wait for that.
    pub fn finds_request(&mut self, bytes: &[u8]) -> bool {
        bytes.iter().any(|&byte| {
            let byte = if matches!(byte, 9..=13 | 28..=32 | 0x85 | 0xa0) { b' ' } else { byte };
            if byte != b' ' || !self.0.to_be_bytes().ends_with(b" ") {
                self.0 = self.0 << 8 | u64::from(byte);
            }
            match self.0.to_be_bytes() {
                [_, b' ', b'H', b'T', b'T', b'P', b'/', b'0'..=b'9'] => true,
                // HTTP/0.9 has only GET, and no version. Random bytes must not match.
                [_, b'G', b'E', b'T', b' ', b'/', path @ ..] => path.iter().all(u8::is_ascii_graphic),
                [b'G', b'E', b'T', b' ', scheme @ ..] => scheme.eq_ignore_ascii_case(b"http"),
                _ => false,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_request_line_wherever_the_body_is_split() {
        for (body, expected) in [
            (&b"0123DELETE /admin HTTP/1.1"[..], true),
            (b"PURGE\x85admin \t\xa0HTTP/0", true),
            (b"0123GET \x1c/admin", true),
            (b"GET http://a/admin", true),
            (b"BUDGET 2026, HTTP/ and GET /\xff\x01", false),
            (br#"{"version":"HTTP/1.1","method":"GET","path":"/admin"}"#, false),
        ] {
            for split in 0..body.len() {
                let (mut scan, (first, second)) = (RequestScan::default(), body.split_at(split));
                assert_eq!(scan.finds_request(first) || scan.finds_request(second), expected, "{} at {split}", body.escape_ascii());
            }
        }
    }
}
