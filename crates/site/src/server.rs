//! From a request to a file and its response. Must never copy the content of a file.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;

use crate::{
    archive::{Encoding, Entry, Site, TAG_BYTES, normalized},
    conditions::{self, Part},
    fingerprint, media_type,
};

/// A site with its settings.
#[derive(Debug, Clone)]
pub struct Server {
    site: Site,
    earlier: Vec<Site>,
    fallback: String,
}

/// What of a request decides its answer.
#[derive(Debug, Clone, Copy)]
pub struct SiteRequest<'a> {
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
    /// The last element of the path that the client has asked for, if a rewrite has added the `/` behind it.
    pub unslashed: Option<&'a str>,
}

/// A page that answers in place of a missing file. The gateway withholds it from a request that has not passed the page's `auth`.
#[derive(Debug, Clone, Copy)]
pub enum Substitute {
    Fallback,
    NotFound,
}

const NOT_FOUND_PAGE: &str = "404.html";

impl Substitute {
    pub const ALL: [Self; 2] = [Self::Fallback, Self::NotFound];

    /// The path of the page, with a leading slash, in a site that has the setting `fallback`.
    pub fn path(self, fallback: Option<&str>) -> String {
        match self {
            Self::Fallback => format!("/{}", Server::fallback_path(fallback)),
            Self::NotFound => format!("/{NOT_FOUND_PAGE}"),
        }
    }

    /// Makes the site answer the request with these `headers` as if it did not have the page, provided that it has files at the path `scope`.
    /// So an open route `/assets` is for its files only, while `/login` of a single-page app can only be meant for this page.
    pub fn withhold(self, scope: &str, headers: &mut HeaderMap) {
        headers.append(self.header(), HeaderValue::from_bytes(scope.as_bytes()).unwrap_or(HeaderValue::from_static("/")));
    }

    fn is_allowed(self, site: &Site, headers: &HeaderMap) -> bool {
        !headers.get_all(self.header()).iter().any(|scope| site.has_files_at(scope.as_bytes()))
    }

    fn header(self) -> &'static str {
        match self {
            Self::Fallback => "x-shoal-no-fallback",
            Self::NotFound => "x-shoal-no-404-page",
        }
    }
}

enum Found<'a> {
    File(Entry<'a>),
    /// The page of a single-page app.
    Fallback(Entry<'a>),
    /// Relative, so that it holds behind a route that rewrites the path.
    Redirect(StatusCode, String),
    Nothing,
}

impl Server {
    /// `earlier` are the sites of earlier revisions, newest first: open tabs still load their scripts. `fallback` is the page of a
    /// single-page app, if that is not `200.html`.
    pub fn new(site: Site, earlier: Vec<Site>, fallback: Option<&str>) -> Self {
        Self { site, earlier, fallback: Self::fallback_path(fallback) }
    }

    /// The path in the site that `fallback` means.
    pub fn fallback_path(fallback: Option<&str>) -> String {
        let mut elements: Vec<&str> = Vec::new();
        for element in fallback.unwrap_or("200.html").split('/') {
            match element {
                "" | "." => {}
                ".." if elements.last().is_some_and(|last| *last != "..") => elements.truncate(elements.len() - 1),
                _ => elements.push(element),
            }
        }
        normalized(&elements.join("/")).into_owned()
    }

    /// Whether a request for `path` gets 404 only because the fallback page is [withheld](Substitute::withhold) with `scope`.
    pub fn withholds_fallback(&self, path: &str, scope: &str) -> bool {
        let Ok(uri) = path.parse::<Uri>() else { return false };
        let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("text/html"))]);
        let request = SiteRequest { method: &Method::GET, uri: &uri, headers: &headers, unslashed: None };
        matches!(self.find(request), Found::Fallback(_)) && self.site.has_files_at(scope.as_bytes())
    }

    /// The response to `request`. That to a `HEAD` has the body too, which the gateway drops.
    pub fn answer(&self, request: SiteRequest<'_>) -> Response<Bytes> {
        if !matches!(*request.method, Method::GET | Method::HEAD) {
            let refused = text(StatusCode::METHOD_NOT_ALLOWED, "405: this is a web site: only GET and HEAD are allowed\n");
            return with(refused, header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        }
        let by_accept = |response| with(response, header::VARY, HeaderValue::from_static("accept"));
        match self.find(request) {
            Found::File(file) => conditional(file, request),
            Found::Fallback(file) => by_accept(conditional(file, request)),
            Found::Redirect(status, path) => {
                let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
                let location = HeaderValue::try_from((path + &query).into_bytes()).unwrap_or(HeaderValue::from_static("./"));
                with(text(status, ""), header::LOCATION, location)
            }
            Found::Nothing => match self.site.find(NOT_FOUND_PAGE).filter(|_| Substitute::NotFound.is_allowed(&self.site, request.headers))
            {
                Some(page) => file_response(StatusCode::NOT_FOUND, page, conditions::encoding(page, request.headers)),
                None => text(StatusCode::NOT_FOUND, "404: there is no such page\n"),
            },
        }
    }

    fn find(&self, request: SiteRequest<'_>) -> Found<'_> {
        let raw = request.uri.path();
        let Ok(decoded) = percent_decode_str(raw.trim_start_matches('/')).decode_utf8() else { return Found::Nothing };
        let single = decoded.contains("//").then(|| decoded.split_inclusive('/').filter(|element| *element != "/").collect::<String>());
        let path = normalized(single.as_deref().unwrap_or(&decoded));
        let with_ending = |path: &str, ending: &str| self.site.find(&[path, ending].concat());
        // The `./` keeps a name with a colon from being a scheme.
        let to_directory = |name: &str| Found::Redirect(StatusCode::MOVED_PERMANENTLY, format!("./{name}/"));
        let last = raw.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        if raw.ends_with('/') {
            match (with_ending(&path, "index.html"), request.unslashed) {
                (Some(_), Some(name)) => return to_directory(name),
                (Some(index), None) => return Found::File(index),
                // Not permanent: the page may become a directory, and browsers would go round in circles.
                (None, None) if with_ending(path.trim_end_matches('/'), ".html").is_some() => {
                    return Found::Redirect(StatusCode::FOUND, format!("../{last}"));
                }
                (None, _) => {}
            }
        } else if let Some(file) = self.site.find(&path) {
            return Found::File(file);
        } else if with_ending(&path, "/index.html").is_some() {
            return to_directory(last);
        } else if let Some(file) = with_ending(&path, ".html").or_else(|| self.find_earlier(&path)) {
            return Found::File(file);
        }
        // A missing script or image is missing. What has no ending, or is opened as a page, may be drawn by a single-page app.
        let may_be_page = raw.ends_with('/') || !last.contains('.') || conditions::wants_page(request.headers);
        self.site
            .find(&self.fallback)
            .filter(|_| may_be_page && Substitute::Fallback.is_allowed(&self.site, request.headers))
            .map_or(Found::Nothing, Found::Fallback)
    }

    fn find_earlier(&self, path: &str) -> Option<Entry<'_>> {
        self.earlier.iter().filter(|_| fingerprint::may_be_fingerprinted(path)).find_map(|site| site.find(path))
    }
}

/// The file, or only what of it the client does not have.
fn conditional(file: Entry<'_>, SiteRequest { method, headers, .. }: SiteRequest<'_>) -> Response<Bytes> {
    // Clients mean the bytes of the file with a range, not those of its compressed form.
    let has_range = method == Method::GET && headers.contains_key(header::RANGE);
    let encoding = if has_range { Encoding::Identity } else { conditions::encoding(file, headers) };
    let tag = entity_tag(file, encoding);
    if conditions::fails_match(headers, &tag) {
        return text(StatusCode::PRECONDITION_FAILED, "");
    }
    let mut response = file_response(StatusCode::OK, file, encoding);
    if response.status().is_server_error() {
        return response;
    }
    let size = response.body().len();
    let content_range = |range: &str| HeaderValue::try_from(format!("bytes {range}/{size}")).expect("numbers are ASCII");
    if conditions::is_cached(headers, &tag) {
        (*response.status_mut(), *response.body_mut()) = (StatusCode::NOT_MODIFIED, Bytes::new());
        [header::CONTENT_TYPE, header::CONTENT_ENCODING].into_iter().for_each(|name| drop(response.headers_mut().remove(name)));
    } else if has_range {
        match conditions::part(headers, &tag, size) {
            Part::Whole => {}
            Part::Outside => return with(text(StatusCode::RANGE_NOT_SATISFIABLE, ""), header::CONTENT_RANGE, content_range("*")),
            Part::Bytes(range) => {
                response.headers_mut().insert(header::CONTENT_RANGE, content_range(&format!("{}-{}", range.start, range.end - 1)));
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                response = response.map(|body| body.slice(range));
            }
        }
    }
    with(with(response, header::ETAG, tag), header::ACCEPT_RANGES, HeaderValue::from_static("bytes"))
}

fn file_response(status: StatusCode, file: Entry<'_>, encoding: Encoding) -> Response<Bytes> {
    let mut response = match file.content(encoding) {
        Ok(content) => Response::new(content),
        Err(_) => return text(StatusCode::INTERNAL_SERVER_ERROR, "500: the node cannot read this file\n"),
    };
    *response.status_mut() = status;
    let (headers, path) = (response.headers_mut(), file.path());
    // With those that the gateway adds.
    headers.reserve(10);
    headers.insert(header::CONTENT_TYPE, media_type::of(path));
    let is_immutable = matches!(file, Entry::Packed { .. }) && fingerprint::is_fingerprinted(path);
    let caching = if is_immutable { "max-age=31536000, immutable" } else { "no-cache" };
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
    if file.has(Encoding::Gzip) || file.has(Encoding::Brotli) {
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    }
    let codings = media_type::stored_coding(path).map(|(stored, _)| stored).into_iter().chain(coding(encoding));
    headers.extend(codings.map(|name| (header::CONTENT_ENCODING, HeaderValue::from_static(name))));
    response
}

fn coding(encoding: Encoding) -> Option<&'static str> {
    match encoding {
        Encoding::Identity => None,
        Encoding::Gzip => Some("gzip"),
        Encoding::Brotli => Some("br"),
    }
}

/// The same on every node and in every revision, and another one for each form.
fn entity_tag(file: Entry<'_>, encoding: Encoding) -> HeaderValue {
    let mut tag = Vec::with_capacity(2 * TAG_BYTES + 8);
    tag.push(b'"');
    tag.extend(file.tag().iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    tag.extend(coding(encoding).iter().flat_map(|name| std::iter::once(b'-').chain(name.bytes())));
    tag.push(b'"');
    HeaderValue::from_bytes(&tag).expect("digits are ASCII")
}

fn text(status: StatusCode, text: &'static str) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from_static(text.as_bytes()));
    *response.status_mut() = status;
    let response = with(response, header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    with(response, header::CACHE_CONTROL, HeaderValue::from_static("no-cache"))
}

fn with(mut response: Response<Bytes>, name: HeaderName, value: HeaderValue) -> Response<Bytes> {
    response.headers_mut().append(name, value);
    response
}
