//! Restores the client's spelling of header names in an HTTP/1 request head, which hyper writes in title case. Pure.

use gateway::SPELLING_HEADER;
use http::{HeaderMap, HeaderValue};

/// Standard names that are not in title case, for clients whose spelling is unknown.
const STANDARD: &str = "SOAPAction,Sec-WebSocket-Key,Sec-WebSocket-Version,Sec-WebSocket-Protocol,Sec-WebSocket-Extensions";

/// A server that compares names by case must find these headers, or it would frame or attribute the request differently than the
/// proxy. They are prefixes of the names in title case.
const PROXY_OWNED: [&str; 9] =
    ["Host:", "Content-Length:", "Transfer-Encoding:", "Connection:", "Upgrade:", "Via:", "X-Request-Id:", "X-Forwarded-", "X-Shoal-"];

/// Header names, separated by commas.
#[derive(Clone)]
pub struct Spelling(HeaderValue);

impl Spelling {
    /// Removes the gateway's list from `headers`. Returns `None` if title case fits all names.
    pub fn take_from(headers: &mut HeaderMap) -> Option<Self> {
        let listed = headers.remove(SPELLING_HEADER);
        let has_standard = || headers.keys().any(|name| matches!(name.as_str(), "soapaction" | "sec-websocket-key"));
        listed.or_else(|| has_standard().then(|| HeaderValue::from_static(STANDARD))).map(Self)
    }

    /// A copy of the head at the start of `bytes`, which differs only in the case of letters.
    pub fn apply(&self, bytes: &[u8]) -> Vec<u8> {
        let mut head = Vec::with_capacity(bytes.len());
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let name = self.name_in(line).unwrap_or_default();
            head.extend_from_slice(name);
            head.extend_from_slice(&line[name.len()..]);
            if line == b"\r\n" {
                break;
            }
        }
        head
    }

    fn name_in(&self, line: &[u8]) -> Option<&[u8]> {
        let written = &line[..line.iter().position(|byte| *byte == b':')?];
        let name = self.0.as_bytes().split(|byte| *byte == b',').find(|name| name.eq_ignore_ascii_case(written))?;
        PROXY_OWNED.iter().all(|owned| !line.starts_with(owned.as_bytes())).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_only_the_names_that_the_client_controls() {
        let spelling = Spelling(HeaderValue::from_static("SOAPAction,content-LENGTH,x-forwarded-for,a"));
        let head = |names: &str| format!("POST /A:b HTTP/1.1\r\nContent-Length: 6\r\nX-Forwarded-For: A\r\n{names}\r\nAb: A:\r\n\r\n");
        let written = head("Soapaction: 1\r\nA: 2") + "A: 3\r\n";
        assert_eq!(String::from_utf8(spelling.apply(written.as_bytes())).unwrap(), head("SOAPAction: 1\r\na: 2"));
    }
}
