//! `cors`: which origins may read a route's responses, and the answer to a preflight. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};

use crate::headers::{elements, remove_headers};

#[derive(Debug)]
pub(crate) struct Cors {
    origins: Vec<String>,
    is_public: bool,
    pub(crate) credentials: bool,
    exposed: Option<HeaderValue>,
    max_age: HeaderValue,
}

/// The method that a preflight asks about; `None` for any other request.
pub(crate) fn preflight_method<B>(request: &Request<B>) -> Option<Method> {
    if request.method() != Method::OPTIONS || !request.headers().contains_key(header::ORIGIN) {
        return None;
    }
    Method::from_bytes(request.headers().get(header::ACCESS_CONTROL_REQUEST_METHOD)?.as_bytes()).ok()
}

/// Whether the request that `preflight` announces may have the header `name`. Browsers do not announce the safelisted ones.
pub(crate) fn may_send(preflight: &HeaderMap, name: &HeaderName) -> bool {
    matches!(name.as_str(), "accept" | "accept-language" | "content-language" | "content-type")
        || elements(preflight, header::ACCESS_CONTROL_REQUEST_HEADERS).any(|announced| announced.eq_ignore_ascii_case(name.as_str()))
}

/// Whether `request` may act with a cookie, which a browser adds for any page (cross-site request forgery). Other clients name no origin.
pub(crate) fn may_use_cookies<B>(request: &Request<B>, cors: Option<&Cors>) -> bool {
    let headers = request.headers();
    let is_own = |origin: &HeaderValue| {
        let Some((scheme, authority)) = origin.to_str().ok().and_then(|origin| origin.split_once("://")) else { return false };
        // A proxy may write the port that a browser leaves out.
        let usual_port = if scheme == "https" { ":443" } else { ":80" };
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        host.is_some_and(|host| host.trim_end_matches(usual_port).eq_ignore_ascii_case(authority))
    };
    match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        _ if request.method().is_safe() && !headers.contains_key(header::SEC_WEBSOCKET_VERSION) => true,
        (_, Some(origin)) if cors.is_some_and(|cors| cors.credentials && cors.names(origin)) => true,
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, origin) => origin.is_none_or(is_own),
    }
}

impl Cors {
    pub(crate) fn new(spec: &model::policy::Cors) -> Self {
        // Scripts need the first to obey a rate limit, and the second to report a failure.
        let exposed = ["retry-after", "x-request-id"].into_iter().chain(spec.expose_headers.iter().map(String::as_str));
        Self {
            origins: spec.origins.clone(),
            is_public: spec.origins.iter().any(|origin| origin == "*"),
            credentials: spec.credentials,
            exposed: exposed.collect::<Vec<_>>().join(", ").parse().ok(),
            max_age: spec.max_age.duration().as_secs().into(),
        }
    }

    pub(crate) fn allows(&self, origin: &HeaderValue) -> bool {
        self.is_public || self.names(origin)
    }

    /// Whether it allows `origin` by another entry than `*`.
    pub(crate) fn names(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let matches = |allowed: &String| match allowed.split_once('*') {
            Some((scheme, suffix)) => origin.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(suffix)).is_some_and(is_name),
            None => allowed == origin,
        };
        self.origins.iter().filter(|allowed| *allowed != "*").any(matches)
    }

    /// What the answer to a preflight has beside the headers of every response. The route has matched its method.
    pub(crate) fn preflight_headers(&self, request: &HeaderMap) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::VARY, HeaderValue::from_static("access-control-request-method, access-control-request-headers"));
        if request.get(header::ORIGIN).is_some_and(|origin| self.allows(origin)) {
            let echoed = [
                (header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS),
                (header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS),
            ];
            headers.extend(echoed.into_iter().filter_map(|(asked, allowed)| Some((allowed, request.get(asked)?.clone()))));
            headers.insert(header::ACCESS_CONTROL_MAX_AGE, self.max_age.clone());
        }
        headers
    }

    /// Replaces what the component allows, for a request from `origin`.
    pub(crate) fn set_headers(&self, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
        remove_headers(headers, |name| matches!(name, "access-control-allow-origin" | "access-control-allow-credentials"));
        let allowed = if self.is_public {
            HeaderValue::from_static("*")
        } else {
            // Also without an origin: a cache must not give this response to a request with one.
            headers.append(header::VARY, HeaderValue::from_static("origin"));
            let Some(origin) = origin.filter(|origin| self.allows(origin)) else { return };
            origin.clone()
        };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        if self.credentials {
            headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if let Some(exposed) = &self.exposed {
            headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_named_origins_and_names_below_a_wildcard() {
        let origins = vec!["https://shop.example".to_owned(), "https://*.pages.example".to_owned()];
        let cors =
            Cors::new(&model::policy::Cors { origins, credentials: true, expose_headers: Vec::new(), max_age: model::quantity::Millis(0) });
        for (origin, expected) in [
            ("https://shop.example", true),
            ("https://a.b.pages.example", true),
            ("http://shop.example", false),
            ("https://shop.example:8443", false),
            ("https://shop.example.evil.example", false),
            ("https://pages.example", false),
            ("https://evilpages.example", false),
            ("https://evil.example/.pages.example", false),
            ("null", false),
        ] {
            assert_eq!(cors.allows(&HeaderValue::from_static(origin)), expected, "{origin}");
        }
    }
}
