//! The HTTP forms of buckets and topics, and what they share: parameters, responses and errors.

pub mod bucket;
pub mod topic;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use model::{Code, quantity::Millis};
use serde_json::{Value, json};

use crate::{command::Refusal, error::StoreError};

/// A request to a bucket or to the topics of a Queue.
#[derive(Debug)]
pub struct DataRequest<'a> {
    pub method: &'a Method,
    /// The key or the topic: percent-encoded, without the leading `/`.
    pub path: &'a str,
    pub query: &'a str,
    pub headers: &'a HeaderMap,
    pub body: Bytes,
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

fn method_not_allowed(what: &str, method: &str, allowed: &'static str) -> Response<Bytes> {
    let mut response = problem(
        StatusCode::METHOD_NOT_ALLOWED,
        Code::E0408,
        &format!("a {what} does not support {method}"),
        &format!("allowed methods: {allowed}"),
    );
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    response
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
                    "unknown parameter `{}`: this request takes {takes}; a `?` in the path is written %3F",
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

fn problem(status: StatusCode, code: Code, message: &str, help: &str) -> Response<Bytes> {
    json_response(status, &json!({"error": {"code": code.as_str(), "message": message, "help": help}}))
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
