//! How browsers take part in a release: the cookie that keeps them on one revision, and the preview token. Pure.

use http::{HeaderMap, HeaderValue, Request, header};

/// The name of the header, the query parameter and the cookie.
pub(crate) const PREVIEW: &str = "shoal-preview";

/// Its value is a number below 100. The browser gets the new revision from the step whose weight exceeds it.
const AFFINITY: &str = "shoal-release";

const ASSET_ENDINGS: [&str; 14] = ["js", "mjs", "css", "woff", "woff2", "ttf", "otf", "png", "jpg", "jpeg", "gif", "svg", "webp", "avif"];

const ATTRIBUTES: &str = "Path=/; HttpOnly; SameSite=Lax";

/// The preview token of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PreviewToken<'a> {
    pub(crate) text: &'a str,
    /// It replaces the cookie.
    pub(crate) is_in_query: bool,
}

pub(crate) fn preview_token<B>(request: &Request<B>) -> Option<PreviewToken<'_>> {
    let in_query = request.uri().query().and_then(|query| value_of(query.split('&'), PREVIEW));
    let in_header = || request.headers().get(PREVIEW)?.to_str().ok();
    let text = in_query.or_else(in_header).or_else(|| cookie(request.headers(), PREVIEW))?;
    Some(PreviewToken { text, is_in_query: in_query.is_some() })
}

/// `token` is that of the release, never text of the request. `None` deletes the cookie.
pub(crate) fn preview_cookie(token: Option<&str>) -> Option<HeaderValue> {
    let cookie = token.map_or_else(|| format!("{PREVIEW}=; Max-Age=0; {ATTRIBUTES}"), |token| format!("{PREVIEW}={token}; {ATTRIBUTES}"));
    HeaderValue::try_from(cookie).ok()
}

pub(crate) fn affinity(headers: &HeaderMap) -> Option<u8> {
    cookie(headers, AFFINITY)?.parse().ok().filter(|number| *number < 100)
}

pub(crate) fn affinity_cookie(number: u8) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("{AFFINITY}={number}; {ATTRIBUTES}")).ok()
}

/// Whether a browser asks for a page, or a page for something of its own origin. Without TLS browsers send no
/// `Sec-Fetch-*`, except to localhost.
pub(crate) fn is_from_browser<B>(request: &Request<B>) -> bool {
    request.headers().get("sec-fetch-site").is_some_and(|site| site == "same-origin") || is_page(request)
}

/// Whether a browser opens a page or sends a form. Further requests depend on the answer.
pub(crate) fn is_page<B>(request: &Request<B>) -> bool {
    request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok()).is_some_and(|accept| accept.contains("text/html"))
}

/// Whether a page asks for a file whose name may exist in its own revision only.
pub(crate) fn is_asset<B>(request: &Request<B>) -> bool {
    match request.headers().get("sec-fetch-dest") {
        Some(kind) => ["script", "worker", "style", "font", "image"].iter().any(|known| kind == known),
        None => request.uri().path().rsplit_once('.').is_some_and(|(_, ending)| ASSET_ENDINGS.contains(&ending)) && !is_page(request),
    }
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Other cookies of the header need not be ASCII.
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    value_of(pairs.filter_map(|pair| str::from_utf8(pair).ok()), name)
}

pub(crate) fn value_of<'a>(mut pairs: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(target: &str, headers: &[(&str, &str)]) -> Request<()> {
        headers
            .iter()
            .fold(Request::get(target), |request, (name, value)| request.header(*name, value.as_bytes()))
            .body(())
            .expect("a request")
    }

    #[test]
    fn token_comes_from_query_header_or_cookie() {
        let check = |target: &str, headers: &[(&str, &str)], expected: Option<(&str, bool)>| {
            let request = request(target, headers);
            assert_eq!(preview_token(&request).map(|token| (token.text, token.is_in_query)), expected, "{target} {headers:?}");
        };
        check("/?a=1&shoal-preview=q", &[("shoal-preview", "h")], Some(("q", true)));
        check("/?shoal-preview=", &[("cookie", "shoal-preview=c")], Some(("", true)));
        check("/?shoal-previews=q", &[("shoal-preview", "h"), ("cookie", "shoal-preview=c")], Some(("h", false)));
        check("/", &[("cookie", "a=1"), ("cookie", "name=Zoë; shoal-preview=c")], Some(("c", false)));
        check("/shoal-preview=p", &[("cookie", "x-shoal-preview=c")], None);
    }

    #[test]
    fn affinity_is_a_number_below_100() {
        let check = |cookie: &str, expected| assert_eq!(affinity(request("/", &[("cookie", cookie)]).headers()), expected, "{cookie}");
        check("a=b; shoal-release=7", Some(7));
        check("shoal-release=100", None);
        check("shoal-release=new", None);
    }
}
