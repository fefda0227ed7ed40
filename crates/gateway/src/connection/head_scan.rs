//! Parses the framing of an HTTP/1 connection more strictly than hyper, and detects what hyper accepts or hides: bare
//! line feeds, Content-Length with Transfer-Encoding, folded lines. Owns the state machine; pure. `guarded_io.rs` feeds
//! it.

use memchr::memchr;

use crate::{
    connection::{
        chunk_scan::{ChunkScan, ChunkStep, is_control},
        spelling::Spelling,
    },
    limits::{HEAD_BYTES_MAX, HEADERS_MAX, URI_BYTES_MAX},
    refusal::{BadRequest, Refusal},
};

/// The scan result of one request head.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HeadFacts {
    /// Why hyper got [`PLACEHOLDER_HEAD`] instead of this head.
    pub(crate) fault: Option<HeadFault>,
}

/// Why a head is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeadFault {
    /// Two parsers could frame it differently.
    Bad(BadRequest),
    /// It exceeds the size limit.
    TooLarge,
    /// The target exceeds its limit.
    UriTooLong,
    TooManyHeaders,
    /// hyper's service cannot route a CONNECT target.
    Connect,
    /// It did not arrive in time.
    Timeout,
}

impl From<HeadFault> for Refusal {
    fn from(fault: HeadFault) -> Self {
        match fault {
            HeadFault::Bad(bad) => Self::BadRequest(bad),
            HeadFault::TooLarge => Self::HeadTooLarge,
            HeadFault::UriTooLong => Self::UriTooLong,
            HeadFault::TooManyHeaders => Self::TooManyHeaders,
            HeadFault::Connect => Self::Connect,
            HeadFault::Timeout => Self::HeadTimeout,
        }
    }
}

/// What hyper reads instead of a refused head, without any data of the client. The service answers it with the fault.
pub(crate) const PLACEHOLDER_HEAD: &[u8] = b"GET / HTTP/1.1\r\nhost: refused\r\nconnection: close\r\n\r\n";

/// The result of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanStep {
    /// The first bytes are a complete, accepted head of this length.
    Head(usize),
    /// This many bytes belong to a body, framing included.
    Body(usize),
    /// The head is incomplete: call again with more bytes, from the same start.
    Incomplete,
    /// The head is refused. The rest of the stream is ignored.
    Refuse(HeadFault),
    /// The body is malformed. The rest of the stream is ignored.
    Broken,
}

#[derive(Debug, Default)]
pub(crate) struct Scanner {
    head: HeadScan,
    body: BodyScan,
    /// The header names of the last complete head.
    pub(crate) spelling: Spelling,
}

#[derive(Debug, Default)]
enum BodyScan {
    #[default]
    None,
    Length(u64),
    Chunked(ChunkScan),
}

impl Scanner {
    /// Scans `bytes`, which start where the last step ended (after [`ScanStep::Incomplete`], where it started). Reads
    /// no byte twice.
    pub(crate) fn step(&mut self, bytes: &[u8]) -> ScanStep {
        match &mut self.body {
            BodyScan::None => self.head_step(bytes),
            BodyScan::Length(left) => {
                let taken = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                *left -= taken as u64;
                if *left == 0 {
                    self.body = BodyScan::None;
                }
                ScanStep::Body(taken)
            }
            BodyScan::Chunked(scan) => match scan.step(bytes) {
                ChunkStep::InBody => ScanStep::Body(bytes.len()),
                ChunkStep::End(taken) => {
                    self.body = BodyScan::None;
                    ScanStep::Body(taken)
                }
                ChunkStep::Broken => ScanStep::Broken,
            },
        }
    }

    /// Whether the next byte belongs to a head.
    pub(crate) fn at_head(&self) -> bool {
        matches!(self.body, BodyScan::None)
    }

    fn head_step(&mut self, bytes: &[u8]) -> ScanStep {
        match self.head.advance(bytes) {
            Ok(None) => ScanStep::Incomplete,
            Ok(Some(length)) => {
                let head = std::mem::take(&mut self.head);
                self.body = match (head.chunked, head.content_length) {
                    (true, _) => BodyScan::Chunked(ChunkScan::default()),
                    (false, None | Some(0)) => BodyScan::None,
                    (false, Some(length)) => BodyScan::Length(length),
                };
                self.spelling = head.spelling;
                ScanStep::Head(length)
            }
            Err(fault) => ScanStep::Refuse(fault),
        }
    }
}

#[derive(Debug, Default)]
struct HeadScan {
    /// Start of the unfinished line.
    line_start: usize,
    /// Bytes before this offset contain no further line feed.
    scanned: usize,
    fields: usize,
    seen_request_line: bool,
    is_http_10: bool,
    content_length: Option<u64>,
    chunked: bool,
    spelling: Spelling,
}

impl HeadScan {
    /// Returns the length of the head at the start of `bytes` once it is complete.
    fn advance(&mut self, bytes: &[u8]) -> Result<Option<usize>, HeadFault> {
        while let Some(at) = memchr(b'\n', &bytes[self.scanned..]) {
            let end = self.scanned + at;
            if end >= HEAD_BYTES_MAX {
                return Err(HeadFault::TooLarge);
            }
            let line = bytes[self.line_start..end].strip_suffix(b"\r").ok_or(HeadFault::Bad(BadRequest::BareLineFeed))?;
            self.line_start = end + 1;
            self.scanned = end + 1;
            if self.line(line)? {
                return Ok(Some(end + 1));
            }
        }
        self.scanned = bytes.len();
        let line_length = bytes.len() - self.line_start;
        // An unfinished request line is refused as too long, not as a head too large, so that the client learns which
        // limit it hit.
        if !self.seen_request_line && line_length > URI_BYTES_MAX + REQUEST_LINE_REST {
            return Err(HeadFault::UriTooLong);
        }
        if bytes.len() >= HEAD_BYTES_MAX { Err(HeadFault::TooLarge) } else { Ok(None) }
    }

    /// Parses one line without its end. Returns true for the empty line that ends the head.
    fn line(&mut self, line: &[u8]) -> Result<bool, HeadFault> {
        if !self.seen_request_line {
            // RFC 9112, section 2.2: one empty line before the request is ignored.
            if line.is_empty() && self.line_start == 2 {
                return Ok(false);
            }
            self.seen_request_line = true;
            self.is_http_10 = request_line(line)?;
            return Ok(false);
        }
        if line.is_empty() {
            return Ok(true);
        }
        self.fields += 1;
        if self.fields > HEADERS_MAX {
            return Err(HeadFault::TooManyHeaders);
        }
        self.field(line).map_err(HeadFault::Bad)?;
        Ok(false)
    }

    fn field(&mut self, line: &[u8]) -> Result<(), BadRequest> {
        if matches!(line[0], b' ' | b'\t') {
            return Err(BadRequest::FoldedHeader);
        }
        let colon = memchr(b':', line).ok_or(BadRequest::HeaderName)?;
        let name = &line[..colon];
        let value = &line[colon + 1..];
        if name.is_empty() || !name.iter().all(|&byte| is_token(byte)) {
            return Err(BadRequest::HeaderName);
        }
        if value.iter().any(|&byte| is_control(byte)) {
            return Err(BadRequest::ControlCharacter);
        }
        self.spelling.add(name);
        match name.len() {
            14 if name.eq_ignore_ascii_case(b"content-length") => self.content_length(value.trim_ascii()),
            17 if name.eq_ignore_ascii_case(b"transfer-encoding") => self.transfer_encoding(value.trim_ascii()),
            _ => Ok(()),
        }
    }

    fn content_length(&mut self, value: &[u8]) -> Result<(), BadRequest> {
        if self.chunked {
            return Err(BadRequest::TwoLengths);
        }
        let digits = std::str::from_utf8(value).ok().filter(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()));
        // hyper reserves its largest numbers.
        let length = digits.and_then(|digits| digits.parse::<u64>().ok()).filter(|length| *length <= u64::MAX / 2);
        let length = length.ok_or(BadRequest::ContentLength)?;
        match self.content_length.replace(length) {
            None => Ok(()),
            // RFC 9110 allows a repeated value to count as one, but no regular client sends it.
            Some(_) => Err(BadRequest::ContentLength),
        }
    }

    fn transfer_encoding(&mut self, value: &[u8]) -> Result<(), BadRequest> {
        if self.is_http_10 {
            return Err(BadRequest::TransferEncodingOn10);
        }
        if self.content_length.is_some() {
            return Err(BadRequest::TwoLengths);
        }
        if self.chunked || !value.eq_ignore_ascii_case(b"chunked") {
            return Err(BadRequest::TransferEncoding);
        }
        self.chunked = true;
        Ok(())
    }
}

/// Bytes of a request line without its target: a long method, two spaces and the version.
const REQUEST_LINE_REST: usize = 32;

/// `METHOD SP TARGET SP HTTP/1.x`, with single spaces. Returns true for HTTP/1.0.
fn request_line(line: &[u8]) -> Result<bool, HeadFault> {
    let wrong = HeadFault::Bad(BadRequest::RequestLine);
    let first = memchr(b' ', line).ok_or(wrong)?;
    let method = &line[..first];
    let rest = &line[first + 1..];
    let second = memchr(b' ', rest).ok_or(wrong)?;
    let target = &rest[..second];
    let version = &rest[second + 1..];
    if method.is_empty() || !method.iter().all(|&byte| is_token(byte)) {
        return Err(wrong);
    }
    if target.len() > URI_BYTES_MAX {
        return Err(HeadFault::UriTooLong);
    }
    let is_10 = match version {
        b"HTTP/1.1" => false,
        b"HTTP/1.0" => true,
        _ => return Err(wrong),
    };
    if method == b"CONNECT" {
        return Err(HeadFault::Connect);
    }
    // hyper would answer a target that its parser rejects by itself, without a request id.
    if !is_plain_target(target) {
        let target = std::str::from_utf8(target).map_err(|_| wrong)?;
        target.parse::<http::Uri>().map_err(|_| HeadFault::Bad(target_error(target)))?;
    }
    Ok(is_10)
}

/// Why `http::Uri` rejects a target. Of the characters that people type it accepts all but these; browsers escape them.
fn target_error(target: &str) -> BadRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let in_path = path.chars().find(|character| matches!(character, '<' | '>' | '`'));
    let unescaped = in_path.or_else(|| query.chars().find(|character| matches!(character, '<' | '>' | '"')));
    unescaped.map_or(BadRequest::Target, BadRequest::Unescaped)
}

/// `bytes`, which start with a request line, with the query escaped as a browser would escape it. `None` if nothing needs escaping.
/// Scripts send JSON in queries unescaped, and other servers accept that.
pub(crate) fn escape_query(bytes: &[u8]) -> Option<Vec<u8>> {
    let target_start = memchr(b' ', bytes)? + 1;
    let end = target_start + memchr(b' ', &bytes[target_start..])?;
    let start = memchr(b'?', &bytes[..end])?;
    let mut escaped = bytes[..start].to_vec();
    let is_utf_8 = str::from_utf8(&bytes[start..end]).is_ok();
    for byte in &bytes[start..end] {
        if matches!(byte, b'"' | b'<' | b'>') || !(byte.is_ascii() || is_utf_8) {
            escaped.extend_from_slice(format!("%{byte:02X}").as_bytes());
        } else {
            escaped.push(*byte);
        }
    }
    (escaped.len() > end).then(|| [&escaped, &bytes[end..]].concat())
}

/// A path and query of common characters, which need no trial parse.
fn is_plain_target(target: &[u8]) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte);
    target.first() == Some(&b'/') && target.iter().all(|&byte| plain(byte))
}

/// RFC 9110, section 5.6.2.
pub(crate) fn is_token(byte: u8) -> bool {
    const TOKEN: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0;
        while byte < 256 {
            let b = byte as u8;
            table[byte] = b.is_ascii_alphanumeric()
                || matches!(b, b'!' | b'#' | b'$' | b'%' | b'&' | b'\'' | b'*' | b'+' | b'-' | b'.' | b'^' | b'_' | b'`' | b'|' | b'~');
            byte += 1;
        }
        table
    };
    TOKEN[usize::from(byte)]
}

#[cfg(test)]
mod tests;
