//! Whether the policies of a route and its `tls: auto` can be right. Must never know where a field stands in a file.

use super::finding::{Check, clip};
use crate::{
    Code,
    app::App,
    limits,
    policy::{Auth, Cors, Jwt, RateLimit, RequestValue, Url, is_token},
    problem::Problem,
    quantity::Millis,
    routing::{
        header_name,
        route::{Route, RouteTls},
    },
};

/// The field below the route, what is wrong with it, and the remedy.
type Fault = (String, String, String);

fn fault(field: &str, message: String, help: &str) -> Fault {
    (field.to_owned(), message, help.to_owned())
}

impl Check {
    /// `route` stands at `path` in `component`.
    pub(super) fn policies(&mut self, component: &str, path: &str, route: &Route) {
        let headers = route.response_headers.iter().filter_map(|(name, value)| response_header(name, value));
        let faults = (automatic_tls(route).into_iter())
            .chain(route.auth().and_then(auth))
            .chain(route.rate_limit.iter().flat_map(|limit| rate_limit(route, limit)))
            .chain(route.cors.iter().flat_map(cors))
            .chain(headers)
            .chain(route.redirect.as_ref().and_then(|target| redirect(route, target)))
            .chain(route.hash_by.as_ref().and_then(|text| request_value(route, "hashBy", text)))
            .chain(websocket(route))
            .chain(parameters(route));
        self.route_faults(component, path, faults);
    }

    pub(super) fn allowed_headers(&mut self, app: &App) {
        let restricted = app.routes().filter(|(.., route)| route.auth().is_some() || route.rate_limit.is_some());
        let restricted: Vec<&Route> = restricted.map(|(.., route)| route).collect();
        for (component, index, route) in app.routes() {
            let listed = 0..route.allow_headers.len().min(limits::ALLOWED_HEADERS_MAX + 1);
            let faults = listed.filter_map(|at| allowed_header(route, at, &restricted));
            self.route_faults(component.as_str(), &format!("spec.components.{component}.routes[{index}]"), faults);
        }
    }

    fn route_faults(&mut self, component: &str, path: &str, faults: impl Iterator<Item = Fault>) {
        for (field, message, help) in faults {
            let problem = Problem::new(Code::E0106, format!("{message} in a route of component `{component}`"));
            self.add(problem.label("invalid").help(help), format!("{path}.{field}"));
        }
    }
}

/// `restricted` are the routes with `auth` or `rateLimit`.
fn allowed_header(route: &Route, index: usize, restricted: &[&Route]) -> Option<Fault> {
    let name = &route.allow_headers[index];
    let keys: Vec<String> = route.policy().key_headers().collect();
    let (what, help) = if index == limits::ALLOWED_HEADERS_MAX {
        (format!("exceeds the limit of {index} names"), "list fewer names")
    } else if !is_token(name) || name.contains('*') || name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        ("is not a header name".to_owned(), "write a whole name like user_id")
    } else if header_name::is_reserved(name) {
        ("is a header that the gateway controls".to_owned(), "remove it: a client could use it to bypass the gateway's checks")
    } else if !header_name::is_ambiguous(name) {
        ("has no effect".to_owned(), "remove it: names with only letters, digits and `-` always pass")
    } else {
        // A route with `auth` sees the name that it matches.
        let matched = restricted.iter().flat_map(|other| other.headers.keys().filter(move |own| other.auth().is_none() || *own != name));
        let checked = keys.iter().chain(matched).find(|checked| header_name::evades(name, checked))?;
        let help = "remove it: `headers`, `rateLimit.by` and `hashBy` would not see the value that the component receives";
        (format!("bypasses the check of the header `{}`", clip(checked)), help)
    };
    Some(fault(&format!("allowHeaders[{index}]"), format!("`{}` in `allowHeaders` {what}", clip(name)), help))
}

fn automatic_tls(route: &Route) -> Option<Fault> {
    let host = &route.host;
    let what = match host {
        _ if route.tls != Some(RouteTls::Auto) => return None,
        _ if host.starts_with('*') => "a wildcard",
        _ if host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok() => "an address",
        _ if host.contains('_') => "a name with `_`",
        _ => return None,
    };
    let help = "name each host, or store a certificate and write   tls: {secret: NAME}";
    Some(fault("tls", format!("`tls: auto` cannot get a certificate for {what}, `{}`,", clip(host)), help))
}

fn auth(auth: &Auth) -> Option<Fault> {
    match (&auth.api_keys, &auth.jwt) {
        (Some(_), None) => None,
        (None, Some(jwt)) if !Url::parse(&jwt.issuer).is_some_and(|url| url.is_secure()) || jwt.issuer.len() > limits::PATH_BYTES_MAX => {
            let help = "write the `iss` of its tokens, such as https://id.example; http:// is for 127.0.0.1 only";
            Some(fault("auth.jwt.issuer", format!("`{}` is not the URL of an issuer", clip(&jwt.issuer)), help))
        }
        (None, Some(jwt)) if jwt.audience.is_empty() || jwt.other_audiences.iter().any(String::is_empty) => {
            Some(fault("auth.jwt.audience", "`audience` is empty".to_owned(), "write the `aud` that tokens for this app have"))
        }
        (None, Some(Jwt { jwks_uri: Some(uri), .. })) if !Url::before_query(uri).is_some_and(|url| url.is_secure()) => {
            let help = "write the `jwks_uri` of the issuer's metadata; http:// is for 127.0.0.1 only";
            Some(fault("auth.jwt.jwksUri", format!("`{}` is not the URL of a key set", clip(uri)), help))
        }
        (None, Some(Jwt { cookie: Some(name), .. })) if !is_token(name) => {
            Some(fault("auth.jwt.cookie", format!("`{}` is not the name of a cookie", clip(name)), "write a name like session"))
        }
        (None, Some(_)) => None,
        _ => {
            let help = "write   auth: {apiKeys: {secret: NAME}}   or   auth: {jwt: {issuer: URL, audience: NAME}}";
            Some(fault("auth", "`auth` needs one of `apiKeys` and `jwt`".to_owned(), help))
        }
    }
}

fn rate_limit(route: &Route, limit: &RateLimit) -> Vec<Fault> {
    let mut faults: Vec<Fault> = request_value(route, "rateLimit.by", &limit.by).into_iter().collect();
    if !(Millis(1)..=limits::RATE_EVERY_MAX).contains(&limit.every) {
        faults.push(fault(
            "rateLimit.every",
            format!("`every: {}` is out of range", limit.every),
            &format!("write 1ms to {}", limits::RATE_EVERY_MAX),
        ));
    }
    for (field, count) in [("requests", Some(limit.requests)), ("burst", limit.burst)] {
        if let Some(count) = count.filter(|count| !(1..=limits::COUNT_MAX).contains(count)) {
            let help = format!("write 1 to {}", limits::COUNT_MAX);
            faults.push(fault(&format!("rateLimit.{field}"), format!("`{field}: {count}` is out of range"), &help));
        }
    }
    faults
}

fn request_value(route: &Route, field: &str, text: &str) -> Option<Fault> {
    match text.parse() {
        Ok(RequestValue::Caller) if route.auth().is_none() => {
            Some(fault(field, format!("`{field}: caller` needs `auth`"), "add `auth` to the route, or write ip"))
        }
        Ok(_) => None,
        Err(()) => Some(fault(
            field,
            format!("`{}` is not a valid request attribute", clip(text)),
            "write ip, caller, header:NAME, cookie:NAME or query:NAME",
        )),
    }
}

fn cors(cors: &Cors) -> Vec<Fault> {
    let mut faults = Vec::new();
    if !(1..=limits::CORS_ENTRIES_MAX).contains(&cors.origins.len()) || cors.expose_headers.len() > limits::CORS_ENTRIES_MAX {
        let help = format!("name 1 to {0} origins, and at most {0} headers", limits::CORS_ENTRIES_MAX);
        faults.push(fault("cors", format!("`cors` has {} origins and {} headers", cors.origins.len(), cors.expose_headers.len()), &help));
    }
    for (index, origin) in cors.origins.iter().enumerate() {
        let field = format!("cors.origins[{index}]");
        if origin == "*" && cors.credentials {
            let help = "list the origins: otherwise any site could act with the cookies of its visitors";
            faults.push(fault(&field, "`*` cannot be an origin with `credentials`".to_owned(), help));
        } else if origin != "*" && !is_origin(origin) {
            faults.push(fault(
                &field,
                format!("`{}` is not an origin", clip(origin)),
                "write scheme and host without a path: https://shop.example",
            ));
        }
    }
    for (index, name) in cors.expose_headers.iter().enumerate().filter(|(_, name)| !is_token(name)) {
        faults.push(fault(
            &format!("cors.exposeHeaders[{index}]"),
            format!("`{}` is not a header name", clip(name)),
            "write a name like etag",
        ));
    }
    faults
}

/// Apps and browser extensions have schemes of their own.
fn is_origin(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let is_scheme = !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    is_scheme && Url::parse(&format!("https://{rest}")).is_some_and(|url| url.path.is_empty())
}

/// `origin` as browsers send it.
pub(super) fn normal_origin(origin: &str) -> String {
    let origin = super::host::destination(origin.trim_end_matches('/')).to_ascii_lowercase();
    let usual_port = if origin.starts_with("https://") { ":443" } else { ":80" };
    origin.strip_suffix(usual_port).filter(|_| origin.starts_with("http")).unwrap_or(&origin).to_owned()
}

fn response_header(name: &str, value: &str) -> Option<Fault> {
    let field = format!("responseHeaders.{name}");
    let help = match name {
        _ if !is_token(name) || name.bytes().any(|byte| byte.is_ascii_uppercase()) => {
            return Some(fault(&field, format!("`{}` is not a header name", clip(name)), "write a name like cache-control"));
        }
        _ if value.bytes().any(|byte| byte < b' ' && byte != b'\t' || byte == 0x7f) || value.len() > limits::HEADER_VALUE_BYTES_MAX => {
            let help = format!("write it in one line of at most {} bytes; `>-` joins the lines of YAML", limits::HEADER_VALUE_BYTES_MAX);
            return Some(fault(&field, format!("the value of `{name}` is not a header value"), &help));
        }
        "content-encoding" if !matches!(value, "br" | "gzip" | "deflate" | "zstd") => {
            let help = "write br, gzip, deflate or zstd for content that is already compressed; to compress it, write   compress: true";
            return Some(fault(&field, format!("`{}` is not a content encoding", clip(value)), help));
        }
        "connection" | "keep-alive" | "proxy-connection" | "te" | "trailer" | "transfer-encoding" | "upgrade" | "content-length"
        | "content-range" => "remove it: it describes how one response is sent",
        "x-request-id" | "proxy-status" => "remove it: the gateway sets this header",
        _ if name.starts_with("x-shoal-") || name.starts_with("sec-websocket-") => "remove it: the gateway sets this header",
        _ => return None,
    };
    Some(fault(&field, format!("the response header `{name}` cannot be set"), help))
}

fn redirect(route: &Route, target: &str) -> Option<Fault> {
    let local = format!("https://{}{target}", route.host.trim_start_matches("*."));
    let is_path = target.starts_with('/') && !target.starts_with("//");
    let url = Url::parse(if is_path { &local } else { target }).filter(|url| !url.host.starts_with('*'));
    let Some(url) = url.filter(|_| target.len() <= limits::PATH_BYTES_MAX) else {
        let help = "write https://shop.example, https://shop.example/new or /new, without a query: the request keeps its own";
        return Some(fault("redirect", format!("`{}` is not a valid redirect target", clip(target)), help));
    };
    let is_same_host = is_path || url.authority.eq_ignore_ascii_case(&route.host);
    let below = url.path.strip_prefix(route.path.trim_end_matches('/')).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let is_same_path = if route.exact { url.path == route.path || url.path.is_empty() && route.path == "/" } else { below.is_some() };
    if is_same_host && is_same_path {
        let help = "add   exact: true   to redirect this path alone; for HTTPS write   https: redirect";
        return Some(fault("redirect", format!("`redirect: {}` leads back to itself", clip(target)), help));
    }
    let policy = route.policy();
    let unused = policy
        .fields()
        .chain(route.rewrite.as_ref().map(|_| "rewrite"))
        .find(|field| !["redirect", "responseHeaders", "cors"].contains(field))?;
    Some(fault(unused, format!("`{unused}` has no effect together with `redirect`"), "move it to the route that answers"))
}

fn parameters(route: &Route) -> Option<Fault> {
    if route.parameters && route.redirect.iter().chain(&route.rewrite).any(|target| target.contains("/:")) {
        return Some(fault(
            "parameters",
            "`redirect` and `rewrite` take no parameter".to_owned(),
            "redirect or rewrite in the component instead",
        ));
    }
    (route.parameters && !route.path.contains("/:"))
        .then(|| fault("parameters", "`parameters` has no effect".to_owned(), "add a parameter to the path, like /users/:id"))
}

fn websocket(route: &Route) -> Option<Fault> {
    let takes_get = route.methods.is_empty() || route.methods.iter().any(|method| method == "GET");
    (route.websocket && !takes_get).then(|| fault("methods", "`websocket` needs the method GET".to_owned(), "remove `methods`"))
}
