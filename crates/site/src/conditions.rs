//! What the headers of a request ask of a file: its encoding, conditions and ranges (RFC 9110, sections 12 to 14). Pure.

use std::ops::Range;

use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::archive::{Encoding, Entry};

/// The part of a file that a `Range` asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    /// Also for several ranges and for a header that cannot be read, which a server may ignore.
    Whole,
    Bytes(Range<usize>),
    Outside,
}

/// The best form of `file` that the client accepts.
pub(crate) fn encoding(file: Entry<'_>, headers: &HeaderMap) -> Encoding {
    let weight = |wanted: &str| {
        elements(headers, header::ACCEPT_ENCODING).find_map(|element| {
            let (coding, parameter) = element.split_once(';').unwrap_or((element, "q=1"));
            let weight = || parameter.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok()).unwrap_or(0.0);
            coding.trim().eq_ignore_ascii_case(wanted).then(weight)
        })
    };
    let accepted = |encoding, name| if file.has(encoding) { weight(name).or_else(|| weight("*")).unwrap_or(0.0) } else { 0.0 };
    match (accepted(Encoding::Brotli, "br"), accepted(Encoding::Gzip, "gzip")) {
        (brotli, gzip) if brotli > 0.0 && brotli >= gzip => Encoding::Brotli,
        (_, gzip) if gzip > 0.0 => Encoding::Gzip,
        _ => Encoding::Identity,
    }
}

/// Whether `If-Match` is there and names another content.
pub(crate) fn fails_match(headers: &HeaderMap, tag: &HeaderValue) -> bool {
    headers.contains_key(header::IF_MATCH) && !elements(headers, header::IF_MATCH).any(|one| one == "*" || tag == one)
}

/// Whether the client has this content.
pub(crate) fn is_cached(headers: &HeaderMap, tag: &HeaderValue) -> bool {
    elements(headers, header::IF_NONE_MATCH).any(|one| one == "*" || tag == one.strip_prefix("W/").unwrap_or(one))
}

/// Whether the client asks for a page, as a browser does when it navigates.
pub(crate) fn wants_page(headers: &HeaderMap) -> bool {
    elements(headers, header::ACCEPT).any(|kind| kind.starts_with("text/html"))
}

pub(crate) fn part(headers: &HeaderMap, tag: &HeaderValue, size: usize) -> Part {
    let range = headers.get(header::RANGE).filter(|_| headers.get(header::IF_RANGE).is_none_or(|known| known == tag));
    range.and_then(|range| parse_range(range.to_str().ok()?, size)).unwrap_or(Part::Whole)
}

fn parse_range(text: &str, size: usize) -> Option<Part> {
    let (unit, range) = text.split_once('=')?;
    let (first, last) = range.trim().split_once('-').filter(|_| unit.eq_ignore_ascii_case("bytes"))?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let number = |text: &str| is_number(text).then(|| text.parse().unwrap_or(usize::MAX));
    let range = match (first, last) {
        ("", length) => size.saturating_sub(number(length)?)..size,
        (first, "") => number(first)?..size,
        (first, last) if number(last)? < number(first)? => return None,
        (first, last) => number(first)?..number(last)?.saturating_add(1).min(size),
    };
    Some(if range.is_empty() { Part::Outside } else { Part::Bytes(range) })
}

fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(',')).map(str::trim)
}
