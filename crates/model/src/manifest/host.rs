//! Hosts as people write them and as gateways compare them. Owns that form and what can be one; must never look a name up.

use std::{borrow::Cow, net::Ipv6Addr};

use crate::limits;

/// `text` as gateways compare hosts: in lower case, without the last dot, international names as `xn--…`, an IPv6 address in brackets and in its shortest form.
/// What can be no host stays as it is, for [`host`] to refuse.
pub(super) fn normal(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let name = lower.strip_suffix('.').unwrap_or(&lower);
    let address = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name);
    if let Ok(address) = address.parse::<Ipv6Addr>() {
        return format!("[{address}]");
    }
    let name = ascii(name);
    if host(&name).is_ok() { name.into_owned() } else { lower }
}

/// The destination `text`, `SCHEME://HOST:PORT`, with the host in ASCII.
pub(super) fn destination(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let start = text.find("://").map_or(0, |at| at + 3);
    let end = text[start..].find(':').map_or(text.len(), |at| start + at);
    format!("{}{}{}", &text[..start], ascii(&text[start..end]), &text[end..]).into()
}

/// `name`, or `*.name`, in ASCII; an international name that is none stays as it is.
fn ascii(name: &str) -> Cow<'_, str> {
    if name.is_ascii() {
        return name.into();
    }
    let (wildcard, below) = name.strip_prefix("*.").map_or(("", name), |below| ("*.", below));
    idna::domain_to_ascii(below).map_or(name.into(), |ascii| format!("{wildcard}{ascii}").into())
}

/// Whether `text` is a host in its normal form, or `*.suffix`; otherwise how to write it.
pub(super) fn host(text: &str) -> Result<(), &'static str> {
    if text.contains("://") {
        return Err("write the host alone, without the scheme");
    }
    if text.contains('/') {
        return Err("write the host alone; the path has its own field");
    }
    if text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()) {
        return Ok(());
    }
    if text.rsplit_once(':').is_some_and(|(_, port)| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err("write the host without the port");
    }
    if text.starts_with('[') || text.contains(':') {
        return Err("write an IPv6 address as [2001:db8::1], without a zone");
    }
    if text == "*" {
        return Err("a route cannot match all hosts: list each host, or write *.example.com for all subdomains");
    }
    let name = text.strip_prefix("*.").unwrap_or(text);
    if name.contains('*') || name.is_empty() {
        return Err("write example.com, or *.example.com for all subdomains");
    }
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    if text.len() > limits::HOST_BYTES_MAX || !name.split('.').all(label) {
        return Err("use letters, digits, `-` and dots");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_hosts() {
        for (text, expected) in [
            ("Shop.Example", "shop.example"),
            ("shop.example.", "shop.example"),
            ("*.Shop.example.", "*.shop.example"),
            ("b\u{fc}cher.example", "xn--bcher-kva.example"),
            ("B\u{dc}CHER.example.", "xn--bcher-kva.example"),
            // The same letters, as macOS writes them in file names.
            ("bu\u{308}cher.example", "xn--bcher-kva.example"),
            ("*.b\u{fc}cher.example", "*.xn--bcher-kva.example"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
            ("[::1]", "[::1]"),
            ("::1", "[::1]"),
            ("[2001:DB8:0::1]", "[2001:db8::1]"),
            ("127.0.0.1", "127.0.0.1"),
            ("user_pages.example", "user_pages.example"),
        ] {
            let normal = normal(text);
            assert_eq!(normal, expected, "{text}");
            assert_eq!(host(&normal), Ok(()), "{text}");
            assert_eq!(self::normal(&normal), normal, "{text}");
        }
        for text in
            ["", ".", "a..", "*", "*.", "a.*.com", "[::1]:80", "[fe80::1%eth0]", "a:80", "a b", "b\u{fc} cher.example", "-a.example"]
        {
            assert!(host(&normal(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn accepts_international_egress_hosts() {
        let check = |text: &str, expected: &str| assert_eq!(destination(text), expected);
        check("https://b\u{fc}cher.example:8443", "https://xn--bcher-kva.example:8443");
        check("https://*.b\u{fc}cher.example", "https://*.xn--bcher-kva.example");
        check("https://api.example:443", "https://api.example:443");
    }
}
