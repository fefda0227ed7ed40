//! The HTTP form of a bucket, for `http://NAME.internal/KEY` and for the API. The version of a key is its ETag.

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use model::quantity::Millis;
use serde_json::{Value, json};

use crate::{
    command::{Condition, Refusal, Write, Written},
    error::StoreError,
    keyvalue::{Item, KeyValue, ListQuery, Page},
    limits::{KEY_BYTES_MAX, WAIT_MAX},
};

/// A request to a bucket.
#[derive(Debug)]
pub struct BucketRequest<'a> {
    pub method: &'a Method,
    /// Percent-encoded, without the leading `/`; empty for the bucket itself.
    pub key: &'a str,
    pub query: &'a str,
    pub headers: &'a HeaderMap,
    pub body: Bytes,
}

/// Answers `request` from `bucket`. Errors become responses.
pub async fn serve(bucket: &dyn KeyValue, request: BucketRequest<'_>) -> Response<Bytes> {
    let is_head = request.method == Method::HEAD;
    let mut response = dispatch(bucket, request).await.unwrap_or_else(|error| error_response(&error));
    if is_head {
        let length = HeaderValue::from(std::mem::take(response.body_mut()).len());
        response.headers_mut().insert(header::CONTENT_LENGTH, length);
    }
    response
}

/// The error in the JSON form of the API.
pub fn error_response(error: &StoreError) -> Response<Bytes> {
    let mut response = problem(error.status(), error.code(), &error.to_string(), &error.help());
    match error {
        StoreError::Refused(Refusal::ConditionFailed { found: Some(version) }) => return with_etag(response, *version),
        StoreError::Unavailable(_) => drop(response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"))),
        _ => {}
    }
    response
}

async fn dispatch(bucket: &dyn KeyValue, request: BucketRequest<'_>) -> Result<Response<Bytes>, StoreError> {
    let key = percent_decode(request.key)?;
    let parameters = |known| Parameters::parse(request.query, known);
    let write = match (request.method.as_str(), key.is_empty()) {
        ("GET" | "HEAD", true) => return list(bucket, &parameters(&["prefix", "cursor", "limit", "values", "since", "wait"])?).await,
        ("GET" | "HEAD", false) => {
            parameters(&[])?;
            return get(bucket, key, request.headers).await;
        }
        ("PUT", false) => {
            let ttl_ms = parameters(&["ttl"])?.ttl_ms()?;
            Write::Set { key: key.clone(), value: request.body, ttl_ms, condition: condition(request.headers)? }
        }
        ("POST", false) => {
            let parameters = parameters(&["add", "ttl"])?;
            let delta = parameters.parsed("add", "a whole number")?;
            let delta = delta.ok_or_else(|| invalid("POST adds to a number and needs ?add=1; PUT sets a value"))?;
            Write::Add { key: key.clone(), delta, ttl_ms: parameters.ttl_ms()?, condition: condition(request.headers)? }
        }
        ("DELETE", false) => {
            parameters(&[])?;
            Write::Delete { key: key.clone(), condition: condition(request.headers)? }
        }
        ("DELETE", true) if parameters(&["all"])?.flag("all")? => Write::Clear,
        ("DELETE", true) => return Err(invalid("name a key in the path, or delete all keys with ?all=true")),
        ("PUT" | "POST", true) => return Err(invalid("name a key in the path")),
        (other, _) => {
            let mut response = problem(StatusCode::METHOD_NOT_ALLOWED, "E0408", &format!("a bucket does not take {other}"), "");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE"));
            return Ok(response);
        }
    };
    let written = bucket.write(vec![write]).await?.pop().ok_or_else(|| StoreError::InDoubt("the answer is empty".to_owned()))?;
    Ok(match written {
        Written::Set { version, created: true } => with_etag(empty(StatusCode::CREATED), version),
        Written::Set { version, created: false } => with_etag(empty(StatusCode::NO_CONTENT), version),
        Written::Deleted { existed: true } => empty(StatusCode::NO_CONTENT),
        Written::Deleted { existed: false } => missing_key(&key),
        Written::Added { version, sum } => with_etag(content(StatusCode::OK, "text/plain", sum.to_string().into()), version),
        Written::Cleared { keys } => json_response(StatusCode::OK, &json!({"deleted": keys})),
    })
}

async fn get(bucket: &dyn KeyValue, key: String, headers: &HeaderMap) -> Result<Response<Bytes>, StoreError> {
    let Some(entry) = bucket.get(key.clone()).await? else { return Ok(missing_key(&key)) };
    let mut known = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok()).flat_map(|tags| tags.split(','));
    let response = match known.any(|tag| tag.trim() == "*" || version_of(tag) == Some(entry.version)) {
        true => empty(StatusCode::NOT_MODIFIED),
        false => content(StatusCode::OK, "application/octet-stream", entry.value),
    };
    Ok(with_etag(response, entry.version))
}

async fn list(bucket: &dyn KeyValue, parameters: &Parameters) -> Result<Response<Bytes>, StoreError> {
    let query = ListQuery {
        prefix: parameters.text("prefix").unwrap_or_default().to_owned(),
        cursor: parameters.text("cursor").filter(|cursor| !cursor.is_empty()).map(str::to_owned),
        since: parameters.parsed("since", "the `revision` of a list")?,
        limit: parameters.parsed("limit", "a whole number above 0")?.map(std::num::NonZeroU32::get),
        with_values: parameters.flag("values")?,
    };
    if query.prefix.len().max(query.cursor.as_ref().map_or(0, String::len)) > KEY_BYTES_MAX {
        return Err(invalid(format!("`prefix` and `cursor` have at most {KEY_BYTES_MAX} bytes, like a key")));
    }
    if query.since.is_some() && query.cursor.is_some() {
        return Err(invalid("`cursor` continues a list of keys; for further changes pass the `revision` of the answer as `since`"));
    }
    let wait = parameters.parsed("wait", "a duration like 10s")?.map_or(Duration::ZERO, Millis::duration);
    if query.since.is_none() && !wait.is_zero() {
        return Err(invalid("`wait` needs `since`: the `revision` of a list"));
    }
    Ok(json_response(StatusCode::OK, &page_json(&bucket.list(query, wait.min(WAIT_MAX)).await?)))
}

fn page_json(page: &Page) -> Value {
    let mut answer = json!({"revision": page.revision, "items": page.items.iter().map(item_json).collect::<Vec<_>>()});
    if let Some(cursor) = &page.cursor {
        answer["cursor"] = json!(cursor);
    }
    answer
}

fn item_json(item: &Item) -> Value {
    let mut fields = json!({"key": item.key, "version": item.version});
    match item.size {
        Some(size) => fields["size"] = json!(size),
        None => fields["deleted"] = json!(true),
    }
    if let Some(at) = item.expires_at {
        fields["expiresAtMs"] = json!(at.0);
    }
    match item.value.as_deref().map(|value| (value, str::from_utf8(value))) {
        Some((_, Ok(text))) => fields["value"] = json!(text),
        Some((bytes, Err(_))) => fields["valueBase64"] = json!(BASE64.encode(bytes)),
        None => {}
    }
    fields
}

/// The condition of a write. One that cannot be honored is refused, never ignored.
fn condition(headers: &HeaderMap) -> Result<Condition, StoreError> {
    let all = |name| headers.get_all(name).iter().map(|value| value.to_str().unwrap_or_default().trim()).collect::<Vec<_>>();
    match (all(header::IF_MATCH).as_slice(), all(header::IF_NONE_MATCH).as_slice()) {
        ([], []) => Ok(Condition::Always),
        (["*"], []) => Ok(Condition::Present),
        ([], ["*"]) => Ok(Condition::Absent),
        ([tag], []) => version_of(tag).map(Condition::Version).ok_or_else(|| invalid("`If-Match` takes one ETag of this store, or *")),
        _ => Err(invalid("a write takes one of `If-Match: ETAG`, `If-Match: *` and `If-None-Match: *`")),
    }
}

/// Accepts the `version` of a list, which has no quotes, and a tag that a proxy has weakened.
fn version_of(tag: &str) -> Option<u64> {
    tag.trim().trim_start_matches("W/").trim_matches('"').parse().ok()
}

/// The parameters of a query.
struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Refuses unknown names: a mistyped `ttl` would keep a value for ever.
    fn parse(query: &str, known: &[&str]) -> Result<Self, StoreError> {
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !known.contains(&name) {
                let takes = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(invalid(format!(
                    "unknown parameter `{}`: this request takes {takes}; a `?` in a key is written %3F",
                    clip(name)
                )));
            }
            Ok((name.to_owned(), percent_decode(&value.replace('+', " "))?))
        };
        query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect::<Result<_, _>>().map(Self)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn parsed<T: std::str::FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, StoreError> {
        let parse = |text: &str| text.trim().parse().map_err(|_| invalid(format!("`{name}` is `{}`, and must be {expected}", clip(text))));
        self.text(name).map(parse).transpose()
    }

    fn flag(&self, name: &str) -> Result<bool, StoreError> {
        match self.text(name) {
            Some("" | "1") => Ok(true),
            Some("0") => Ok(false),
            _ => Ok(self.parsed(name, "true or false")?.unwrap_or(false)),
        }
    }

    fn ttl_ms(&self) -> Result<Option<u64>, StoreError> {
        match self.parsed("ttl", "a duration like 60s")? {
            Some(Millis(0)) => Err(invalid("`ttl` must be longer than 0; leave it out to keep the value")),
            ttl => Ok(ttl.map(|ttl| ttl.0)),
        }
    }
}

fn percent_decode(text: &str) -> Result<String, StoreError> {
    let wrong = || invalid(format!("`{}` is not percent-encoded UTF-8; a `%` is written %25", clip(text)));
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).ok_or_else(wrong)?;
        bytes.extend(data_encoding::HEXUPPER_PERMISSIVE.decode(digits.as_bytes()).map_err(|_| wrong())?);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

/// A caller's text for a message.
fn clip(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

fn invalid(message: impl Into<String>) -> StoreError {
    StoreError::Invalid(message.into())
}

fn missing_key(key: &str) -> Response<Bytes> {
    problem(StatusCode::NOT_FOUND, "E0402", &format!("the key `{}` does not exist", clip(key)), "")
}

fn problem(status: StatusCode, code: &str, message: &str, help: &str) -> Response<Bytes> {
    json_response(status, &json!({"error": {"code": code, "message": message, "help": help}}))
}

fn json_response(status: StatusCode, value: &Value) -> Response<Bytes> {
    content(status, "application/json", value.to_string().into())
}

fn content(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = empty(status).map(|_| body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    // A browser must not take a stored value for a page.
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

fn with_etag(mut response: Response<Bytes>, version: u64) -> Response<Bytes> {
    response.headers_mut().insert(header::ETAG, HeaderValue::try_from(format!("\"{version}\"")).expect("digits are a header value"));
    response
}
