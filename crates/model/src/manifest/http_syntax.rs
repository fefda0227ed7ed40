//! Methods, paths and header names as a route can match them, and paths of files. Each check returns how to write it.

use crate::{
    limits,
    policy::is_token,
    routing::path::{PathError, normal},
};

/// Whether a route can take `method`, which is in upper case; otherwise what to write.
pub(super) fn method(method: &str) -> Result<(), &'static str> {
    match method {
        "CONNECT" => Err("remove it: the gateway does not support tunneling"),
        method if is_token(method) => Ok(()),
        _ => Err("write a method such as GET or POST"),
    }
}

/// Whether `text` can be a path or its beginning; otherwise how to write it.
pub(super) fn path(text: &str) -> Result<(), String> {
    if !text.starts_with('/') {
        return Err("a path starts with `/`".into());
    }
    if text.contains('*') {
        return Err("a path is already a prefix: /v1 matches /v1/…; remove the `*`".into());
    }
    if text.contains(['?', '#']) {
        return Err("a path cannot contain a query or a fragment".into());
    }
    // The three are visible, but in no URI, and so in no request.
    if text.len() > limits::PATH_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>`".contains(&byte)) {
        return Err("use visible ASCII without `<`, `>` and backticks; write anything else as %XX".into());
    }
    match normal(text) {
        Ok(normal) if normal == text => Ok(()),
        Ok(normal) => Err(format!("write {normal}: requests are normalized before they are matched")),
        Err(PathError::BrokenEscape) => Err("write two hex digits after each `%`, and %25 for a percent sign".into()),
        Err(error) => Err(format!("requests for it are refused: {error}")),
    }
}

/// Whether a guest can find a file, or a directory of them, at `text`; otherwise how to write it.
pub(super) fn file_path(text: &str) -> Result<(), &'static str> {
    if !text.starts_with('/') {
        return Err("the path must start with `/`");
    }
    if text.chars().any(char::is_control) {
        return Err("write it without line breaks and other control characters");
    }
    let inner = text[1..].strip_suffix('/').unwrap_or(&text[1..]);
    if !inner.is_empty() && inner.split('/').any(|element| matches!(element, "" | "." | "..") || element.len() > 255) {
        return Err("write it without `//`, `.` and `..`, and no element longer than 255 bytes");
    }
    if text.len() > limits::FILE_PATH_BYTES_MAX { Err("the path can have at most 1,024 bytes") } else { Ok(()) }
}

/// Why a route cannot match on this header, when it cannot.
pub(super) fn reserved(name: &str) -> Option<&'static str> {
    match name {
        "host" => Some("match the host with `host`"),
        "connection" | "keep-alive" | "proxy-connection" | "te" | "trailer" | "transfer-encoding" | "upgrade" | "content-length"
        | "expect" => Some("it belongs to the connection, not to the request"),
        "forwarded" | "x-request-id" | "proxy-status" | "via" => Some("the gateway sets this header"),
        _ if name.starts_with("x-forwarded-") => Some("the gateway sets this header"),
        _ => None,
    }
}
