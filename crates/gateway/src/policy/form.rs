//! Finds the field `_method`, with which Rack and Spring turn a POST into another method, while a form streams to an upstream. The
//! chunk that would complete a forbidden method is never forwarded. A form that parsers can read in different ways counts as forbidden. Pure.

use http::{HeaderMap, Method, header};
use memchr::memmem;
use percent_encoding::percent_decode;

use super::{
    json_form::JsonScanner,
    overrides::{is_ignored_in_name, is_method_field},
};
use crate::headers::elements;

/// Bytes of the headers of one part.
const PART_HEAD_BYTES_MAX: usize = 8 * 1024;

/// Longer than any method, and than any spelling of `_method`.
const WORD_BYTES_MAX: usize = 64;

/// Prefixes of the character sets in which `_method` has only its ASCII encoding, without punctuation. The other sets cannot be
/// listed instead: Java knows hundreds of names for EBCDIC, UTF-16 and ISO 2022.
const CHARSETS: &str = "utf8 ascii usascii ansix3 iso8859 8859 latin windows125 cp125 windows874 tis620 cp437 cp850 cp866 ibm866 koi8 \
                        macintosh macroman shiftjis sjis windows31j cp932 ms932 euc gb cp936 big5 cp950 ksc5601 cp949";

#[derive(Debug)]
pub(crate) struct FormScanner {
    pub(super) forbidden: Vec<Method>,
    /// A `Content-Type` can name JSON for one server and a form for another.
    json: Option<JsonScanner>,
    state: State,
    /// `--` and the boundary; empty for a URL-encoded form.
    delimiter: Vec<u8>,
    /// The name, method or part head so far, or the end of the content in which a delimiter may have begun.
    text: Vec<u8>,
    /// An incomplete percent escape.
    escape: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The name of a field, or the head of a part.
    Name,
    Method,
    OtherValue,
    Refused,
    OnlyJson,
}

impl FormScanner {
    /// `None` if a POST with `headers` is neither a form nor JSON. Rack takes a body without a type for a form.
    pub(super) fn new(headers: &HeaderMap) -> Option<Self> {
        let types: Vec<_> = headers.get_all(header::CONTENT_TYPE).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let is_dropped = elements(headers, header::CONNECTION).any(|name| name.eq_ignore_ascii_case("content-type"));
        let content_type = if is_dropped { String::new() } else { types.join(",") };
        let lower = content_type.to_ascii_lowercase();
        let has_type = lower.starts_with(|first: char| first.is_ascii_alphabetic());
        let is_form = !has_type || types.len() != 1 || lower.contains("form-urlencoded") || lower.contains("multipart/");
        let json = (is_dropped || lower.contains("/json") || lower.contains("+json")).then(JsonScanner::default);
        if !is_form && json.is_none() {
            return None;
        }
        let is_plain = headers.get_all(header::CONTENT_ENCODING).iter().all(|value| value.as_bytes().eq_ignore_ascii_case(b"identity"));
        let (state, delimiter) = match delimiter(&content_type).filter(|_| is_plain) {
            _ if !is_form => (State::OnlyJson, Vec::new()),
            Some(delimiter) => (if delimiter.is_empty() { State::Name } else { State::OtherValue }, delimiter.into_bytes()),
            None => (State::Refused, Vec::new()),
        };
        Some(Self { forbidden: Vec::new(), json, state, delimiter, text: Vec::new(), escape: Vec::new() })
    }

    /// Whether the next `chunk` of the body may be forwarded.
    pub(crate) fn admits(&mut self, mut chunk: &[u8]) -> bool {
        if self.json.as_mut().is_some_and(|json| !json.admits(chunk, &self.forbidden)) {
            self.enter(State::Refused);
        }
        while !matches!(self.state, State::Refused | State::OnlyJson) {
            if self.state == State::OtherValue {
                chunk = self.skip_value(chunk);
            }
            let Some((&byte, rest)) = chunk.split_first() else { return true };
            chunk = rest;
            if self.delimiter.is_empty() { self.read_encoded(byte) } else { self.read_multipart(byte) }
        }
        self.state == State::OnlyJson
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.text.clear();
        self.escape.clear();
    }

    /// Returns the part of `chunk` that follows the value and its delimiter.
    fn skip_value<'a>(&mut self, chunk: &'a [u8]) -> &'a [u8] {
        let end = if self.delimiter.is_empty() { memchr::memchr2(b'&', b';', chunk).map(|at| at + 1) } else { self.find_delimiter(chunk) };
        let Some(end) = end else { return &[] };
        self.enter(State::Name);
        &chunk[end..]
    }

    /// The end of the next delimiter in `chunk`.
    fn find_delimiter(&mut self, chunk: &[u8]) -> Option<usize> {
        let (length, carried) = (self.delimiter.len(), self.text.len());
        self.text.extend_from_slice(&chunk[..chunk.len().min(length)]);
        let across = memmem::find(&self.text, &self.delimiter).map(|at| at + length - carried);
        let seen = if chunk.len() > length { chunk } else { &self.text[..] };
        self.text = seen[seen.len().saturating_sub(length - 1)..].to_vec();
        across.or_else(|| memmem::find(chunk, &self.delimiter).map(|at| at + length))
    }

    fn read_encoded(&mut self, byte: u8) {
        match (byte, self.state) {
            (b'&' | b';', _) => self.enter(State::Name),
            (b'=', State::Name) => self.enter(if is_method_field(&self.text) { State::Method } else { State::OtherValue }),
            _ => {
                self.escape.push(byte);
                if self.escape[0] == b'%' && self.escape.len() < 3 {
                    return;
                }
                let decoded = percent_decode(&self.escape).next().unwrap_or(byte);
                self.escape.clear();
                if self.state == State::Method {
                    self.read_method(decoded);
                } else if !is_ignored_in_name(decoded) && self.text.len() < WORD_BYTES_MAX {
                    self.text.push(decoded);
                }
            }
        }
    }

    fn read_multipart(&mut self, byte: u8) {
        if self.state == State::Method {
            return if byte == b'\r' { self.enter(State::OtherValue) } else { self.read_method(byte) };
        }
        let is_last = self.text.starts_with(b"--");
        let is_expected = match self.text[..] {
            // Some parsers continue after the last delimiter.
            _ if is_last => byte.is_ascii_whitespace(),
            [] => matches!(byte, b'\r' | b'-'),
            [b'-'] => byte == b'-',
            [b'\r', b'\n'] => byte.is_ascii_alphabetic(),
            [.., b'\r'] => byte == b'\n',
            _ => !byte.is_ascii_control() || matches!(byte, b'\r' | b'\t'),
        };
        self.text.push(byte);
        // A parser that has skipped the previous delimiter would start a part at a delimiter in this head.
        if !is_expected || self.text.ends_with(&self.delimiter) || self.text.len() > PART_HEAD_BYTES_MAX {
            self.enter(State::Refused);
        } else if !is_last && self.text.ends_with(b"\r\n\r\n") {
            self.enter(if may_name_method(&self.text) { State::Method } else { State::OtherValue });
        }
    }

    fn read_method(&mut self, byte: u8) {
        self.text.push(byte.to_ascii_uppercase());
        let is_forbidden = self.forbidden.iter().any(|method| method.as_str().as_bytes() == self.text);
        if is_forbidden || !byte.is_ascii_alphabetic() || self.text.len() > WORD_BYTES_MAX {
            self.enter(State::Refused);
        }
    }
}

/// The delimiter of a form with `content_type`. `None` if it is ambiguous, or the character set does not extend ASCII.
fn delimiter(content_type: &str) -> Option<String> {
    let is_multipart = content_type.to_ascii_lowercase().starts_with("multipart/");
    let mut boundary = None;
    for word in content_type.split(';').map(str::trim_ascii) {
        let lower = word.to_ascii_lowercase();
        let is_clear = match lower.split_once('=') {
            Some(("boundary", _)) => boundary.replace(plain_boundary(word)?).is_none(),
            // Parsers search the whole header for such words, even inside of other parameters.
            _ if may_name_boundary(&lower) || is_multipart && lower.contains("urlencoded") => false,
            Some(("charset", name)) => extends_ascii(name),
            _ => !lower.contains("charset"),
        };
        if !is_clear {
            return None;
        }
    }
    // PHP takes the next value after the first occurrence of the word, and searches for it in lower case first.
    let first = content_type.find("boundary").or_else(|| content_type.to_ascii_lowercase().find("boundary"));
    let is_first = first.is_none_or(|at| content_type[at + "boundary".len()..].starts_with('='));
    let is_clear = is_first && !content_type.contains(',') && is_multipart == boundary.is_some();
    is_clear.then(|| boundary.map(|boundary| format!("--{boundary}")).unwrap_or_default())
}

fn may_name_boundary(parameter: &str) -> bool {
    parameter.starts_with("boundary") || parameter.split_once("boundary").is_some_and(|(_, rest)| rest.contains('='))
}

/// The value of the `parameter` for the boundary, if all parsers read it alike.
fn plain_boundary(parameter: &str) -> Option<&str> {
    let (_, value) = parameter.split_once('=')?;
    let value = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
    let is_plain = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"'()+_-./:=<>@*".contains(&byte));
    let lower = value.to_ascii_lowercase();
    let hides_parameter = lower.contains("boundary=") || lower.contains("charset=");
    (is_plain && !hides_parameter).then_some(value)
}

fn extends_ascii(charset: &str) -> bool {
    let name = charset.trim_matches('"').replace(['-', '_', '.', ':'], "");
    name.bytes().all(|byte| byte.is_ascii_alphanumeric()) && CHARSETS.split(' ').any(|known| name.starts_with(known))
}

/// Whether a parser may find the name `_method` in the `head` of a part. Rack falls back to `Content-ID`, and Tomcat decodes
/// names as in RFC 2047 and RFC 2231.
fn may_name_method(head: &[u8]) -> bool {
    let head: Vec<u8> = percent_decode(head).map(|byte| byte.to_ascii_lowercase()).collect();
    let is_kept = |byte: u8| !is_ignored_in_name(byte) && !b"\"'\\\r\n\t".contains(&byte);
    let (positions, text): (Vec<usize>, Vec<u8>) = head.iter().copied().enumerate().filter(|(_, byte)| is_kept(*byte)).unzip();
    let is_field_name = |at: usize, mark: &str| {
        let next = head.get(positions[at + mark.len() - 1] + 1);
        let is_longer = next.is_some_and(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(byte));
        let word_end = text[..at].iter().rposition(u8::is_ascii_alphabetic).map_or(0, |last| last + 1);
        let is_name = mark.starts_with(':') || text[..word_end].ends_with(b"name");
        is_name && !is_longer && !head[..positions[at]].ends_with(b"filename")
    };
    ["=_method", "=.method", ":_method"].into_iter().any(|mark| memmem::find_iter(&text, mark).any(|at| is_field_name(at, mark)))
        || [";name*", ";name==?"].iter().any(|mark| memmem::find(&text, mark.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORM: &str = "application/x-www-form-urlencoded";
    const MULTIPART: &str = "multipart/form-data; boundary=FormBoundary7";

    /// The result must not depend on how the body is divided into chunks.
    #[track_caller]
    fn check(content_type: &str, body: &str, expected: bool) {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().unwrap())]);
        for size in 1..=body.len() {
            let is_admitted = FormScanner::new(&headers).is_none_or(|mut scanner| {
                scanner.forbidden = vec![Method::DELETE];
                body.as_bytes().chunks(size).all(|chunk| scanner.admits(chunk))
            });
            assert_eq!(is_admitted, expected, "{content_type}: {body:?} in chunks of {size}");
        }
    }

    fn multipart(name: &str, value: &str) -> String {
        let part = |name: &str, value: &str| format!("--FormBoundary7\r\nContent-Disposition: form-data; {name}\r\n\r\n{value}\r\n");
        [part("name=a; filename=\"é.txt\"", "--Form\r\n\r\n&_method=delete"), part(name, value), "--FormBoundary7--\r\n".to_owned()]
            .concat()
    }

    #[test]
    fn refuses_every_spelling_of_a_forbidden_method() {
        for body in ["_method=DELETE", "a=%&_method=delete&b", "a;%5Fmethod=%64elete", "a& [_method]=delete", "_method=put&_method=%C5%BF"]
        {
            check(FORM, body, false);
            check("", body, false);
        }
        for name in ["name=\"_method\"\r\nA: b", "name=_method x", "filename=\"; name=_method;\"", "a=file\r\nname=_method"] {
            check(MULTIPART, &multipart(name, "delete"), false);
        }
        for name in ["name==_method", "name = '.method'", "filename=\"a; name=_method (1).txt\""] {
            check(MULTIPART, &multipart(name, "delete"), false);
        }
        check(FORM, "_method%00x=delete", false);
        for name in ["name=\"_method\"", "NAME=_method", "name=\"_m\\ethod\"", "name*=utf-8''%5Fmethod", "\r\nContent-ID: _method"] {
            check(MULTIPART, &multipart(name, "delete"), false);
        }
    }

    #[test]
    fn refuses_only_a_forbidden_method_at_the_top_level_of_json() {
        for (body, expected) in [
            (r#"{"_method":"delete"}"#, false),
            (r#" {"a": [{"b": "\"{\\"}], "_method": "put", "\u005fmethod" : "\u0044ELETE"}"#, false),
            (r#"{"_method": "put", "a": "delete"}"#, true),
            (r#"{"_method": null, "delete": {"_method": "delete"}}"#, true),
            (r#"{"a": "_method", "delete": "\"_method\":\"delete\""}"#, true),
            (r#"["_method", "delete", {"_method": "delete"}]]"#, true),
        ] {
            for content_type in ["application/json", "application/ld+json; profile=a", "multipart/mixed; boundary=/json"] {
                check(content_type, body, expected);
            }
        }
    }

    #[test]
    fn refuses_ambiguous_forms() {
        for content_type in ["multipart/form-data", "multipart/mixed; boundary=a; boundary=b", &format!("{FORM}; charset=ibm037")] {
            check(content_type, "a=b", false);
        }
        for parameters in ["type=boundary; a=b; boundary=c", "BOUNDARY=boundary; a=b", "boundary=a; charset =utf-16", "boundary=\"a;b\""] {
            check(&format!("multipart/form-data; {parameters}"), "a=b", false);
        }
        for parameters in ["a=Boundary; b=c; BOUNDARY=d", "boundary=a; b=\"Boundary =c\"", "boundary=a; boundary*0=b"] {
            check(&format!("multipart/form-data; {parameters}"), "a=b", false);
        }
        check(MULTIPART, &multipart("name=a", "b").replace('\r', ""), false);
        check(MULTIPART, &multipart("name=a", "b").repeat(2), false);
        check(MULTIPART, "x--FormBoundary7\r\nA\r\n--FormBoundary7\r\n\r\nContent-ID: _method\r\n\r\ndelete", false);
    }

    #[test]
    fn admits_other_fields_methods_and_types() {
        for body in ["a=b", "_method=patch&a=delete", "_method=&a", "payment_method=delete", "a[_method]=delete", "a=_method=delete"] {
            check(&format!("{FORM}; charset=UTF-8"), body, true);
            check(&format!("{FORM}; text/html; charset=GBK"), body, true);
        }
        for (name, value) in [("name=\"_method\"", "put"), ("name=\"payment_method\"", "delete"), ("name=b; filename*=utf-8''a", "1")] {
            check(MULTIPART, &multipart(name, value), true);
        }
        for name in ["name=a; filename=\"_methods.py\"", "name=a; filename=\"_method\"", "name=\"_method_id\""] {
            check(MULTIPART, &multipart(name, "delete"), true);
        }
        for parameter in ["charset=latin1", "charset=\"ISO8859_1\"", r#"start-info="application/soap+xml; action=\"urn:a#b\"""#] {
            check(&format!("{MULTIPART}; {parameter}"), &multipart("name=a", "delete"), true);
            check(&format!("{MULTIPART}; {parameter}"), &multipart("name=_method", "delete"), false);
        }
        for parameters in ["action=\"urn:GetBoundary\"; boundary=FormBoundary7", "boundary=FormBoundary7; action=\"urn:boundary\""] {
            let content_type = format!("multipart/related; {parameters}");
            check(&content_type, &multipart("name=a; filename=\"a=_method (1).txt\"", "delete"), true);
            check(&content_type, &multipart("name=_method", "delete"), false);
        }
        check("application/json", "_method=delete", true);
    }
}
