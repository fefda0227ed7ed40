//! The `Content-Type` of a file, by its name.

use http::HeaderValue;

const OTHER: &str = "application/octet-stream";

/// Files in `.well-known` that are JSON without saying so.
const WELL_KNOWN_JSON: [&str; 11] = [
    "apple-app-site-association",
    "openid-configuration",
    "oauth-authorization-server",
    "oauth-protected-resource",
    "webfinger",
    "nodeinfo",
    "webauthn",
    "passkey-endpoints",
    "matrix/client",
    "matrix/server",
    "matrix/support",
];

/// The coding and the plain name of a file that exists compressed for browsers, as Unity builds them. Others are downloads, or are unpacked by a script.
pub(crate) fn stored_coding(path: &str) -> Option<(&'static str, &str)> {
    let (plain, ending) = path.rsplit_once('.')?;
    let is_for_browsers = plain.contains("Build/") && [".js", ".wasm", ".data", ".symbols.json"].iter().any(|end| plain.ends_with(end));
    match ending {
        "svgz" => Some(("gzip", &path[..path.len() - 1])),
        "gz" if is_for_browsers => Some(("gzip", plain)),
        "br" if is_for_browsers => Some(("br", plain)),
        _ => None,
    }
}

pub(crate) fn of(path: &str) -> HeaderValue {
    match name(stored_coding(path).map_or(path, |(_, plain)| plain)) {
        name if name.starts_with("text/") && !name.contains(';') => {
            HeaderValue::try_from(format!("{name}; charset=utf-8")).expect("a media type is ASCII")
        }
        name => HeaderValue::from_static(name),
    }
}

/// Whether compression can make it much smaller.
pub(crate) fn is_compressible(path: &str) -> bool {
    let name = name(path);
    name.starts_with("text/")
        || ["json", "xml", "yaml", "toml", "/wasm", "/ttf", "/otf", "/x-icon", "/bmp", "mpegurl"].iter().any(|end| name.ends_with(end))
}

pub(crate) fn extension(path: &str) -> &str {
    path.rsplit('/').next().and_then(|name| name.rsplit_once('.')).map_or("", |(_, extension)| extension)
}

fn name(path: &str) -> &'static str {
    let extension = extension(path);
    let lower = extension.bytes().any(|byte| byte.is_ascii_uppercase()).then(|| extension.to_ascii_lowercase());
    // The common ones, and those for which the library has an older name than the registry.
    match lower.as_deref().unwrap_or(extension) {
        "html" | "htm" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" | "mjs" | "cjs" => "text/javascript; charset=utf-8",
        "txt" | "text" | "log" => "text/plain; charset=utf-8",
        "md" => "text/markdown; charset=utf-8",
        "json" | "map" => "application/json",
        "xml" => "application/xml",
        "xsl" | "xslt" => "application/xslt+xml",
        "yaml" | "yml" => "application/yaml",
        "woff" => "font/woff",
        "otf" => "font/otf",
        "opus" => "audio/ogg",
        "m4a" => "audio/mp4",
        "m3u8" => "application/vnd.apple.mpegurl",
        "ts" => "video/mp2t",
        "" if WELL_KNOWN_JSON.contains(&path.strip_prefix(".well-known/").unwrap_or_default()) || path == WELL_KNOWN_JSON[0] => {
            "application/json"
        }
        other => mime_guess::from_ext(other).first_raw().unwrap_or(OTHER),
    }
}
