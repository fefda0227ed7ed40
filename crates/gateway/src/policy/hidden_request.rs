//! Finds a request at the start of a request body. A server that ignores a body reads it as its next request, which has passed no `auth`.

const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
const TARGETS: [&str; 3] = ["/", "http://", "https://"];

/// The start of one body, with each run of blanks as one space.
#[derive(Debug, Default)]
pub(crate) struct BodyStart {
    seen: Vec<u8>,
    is_harmless: bool,
}

impl BodyStart {
    /// False if `chunk` completes the method and the start of the target of a request line.
    pub(crate) fn admits(&mut self, chunk: &[u8]) -> bool {
        for &byte in chunk {
            if self.is_harmless {
                break;
            }
            // What Python's `str.split` takes for a blank, which includes the blanks of other servers.
            let is_blank = matches!(byte, b'\t'..=b'\r' | 0x1c..=b' ' | 0x85 | 0xa0);
            if is_blank && self.seen.last().is_none_or(|last| *last == b' ') {
                continue;
            }
            self.seen.push(if is_blank { b' ' } else { byte });
            let mut words = self.seen.splitn(2, |byte| *byte == b' ');
            let (method, target) = (words.next().unwrap_or_default(), words.next());
            let is_method = METHODS.iter().any(|known| known.as_bytes() == method);
            if is_method && TARGETS.iter().any(|known| Some(known.as_bytes()) == target) {
                return false;
            }
            let begins = |known: &[&str], word: &[u8]| known.iter().any(|one| one.as_bytes().starts_with(word));
            self.is_harmless = !target.map_or(begins(&METHODS, method), |target| is_method && begins(&TARGETS, target));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_that_starts_like_a_request_is_refused_in_any_chunks() {
        for (body, expected) in [
            (&b"DELETE /admin HTTP/1.1\r\n\r\n"[..], false),
            (b"\r\n\r\n GET \t\xa0/admin", false),
            (b"POST http://shop.example/admin HTTP/1.1\r\n", false),
            (b"DELETE FROM orders", true),
            (b"GET", true),
            (b"GETTER /a", true),
            (b"see https://shop.example", true),
            (b"{\"line\": \"GET / HTTP/1.1\"}", true),
            (b"\0\0\0\0\x0b\n\tGET /cart", true),
        ] {
            for size in [1, 3, body.len()] {
                let mut start = BodyStart::default();
                assert_eq!(body.chunks(size).all(|chunk| start.admits(chunk)), expected, "{}", body.escape_ascii());
            }
        }
    }
}
