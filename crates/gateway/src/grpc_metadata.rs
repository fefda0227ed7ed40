//! gRPC metadata whose names contain an underscore, such as `user_id`. Normalization removes such headers from every request, so
//! the metadata of a gRPC call waits in an extension until the request goes to an upstream.

use http::{HeaderName, HeaderValue, Request, header::CONTENT_TYPE, request::Parts};

use crate::headers::is_controlled;

#[derive(Clone)]
struct Metadata(Vec<(HeaderName, HeaderValue)>);

/// Keeps the names that cannot be confused with a header that the gateway controls, or with another header of the request.
pub(crate) fn set_aside(parts: &mut Parts) {
    let headers = &parts.headers;
    if !headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return;
    }
    let is_kept = |name: &str| {
        let hyphenated = name.replace('_', "-");
        let is_plain = hyphenated.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_plain && hyphenated != "x-original-uri" && !is_controlled(&hyphenated) && !headers.contains_key(&hyphenated)
    };
    let kept = headers.iter().filter(|(name, _)| name.as_str().contains('_') && is_kept(name.as_str()));
    let metadata = Metadata(kept.map(|(name, value)| (name.clone(), value.clone())).collect());
    parts.extensions.insert(metadata);
}

pub(crate) fn restore<B>(request: &mut Request<B>) {
    for (name, value) in request.extensions_mut().remove::<Metadata>().into_iter().flat_map(|metadata| metadata.0) {
        request.headers_mut().append(name, value);
    }
}
