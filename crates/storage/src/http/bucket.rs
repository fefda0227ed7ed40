//! The HTTP form of a bucket, for `http://NAME.internal/KEY` and for the API. The version of a key is its ETag.

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use model::{Code, quantity::Millis};
use serde_json::{Value, json};

use super::{
    DataRequest, Parameters, clip, content, empty, error_response, invalid, json_response, method_not_allowed, percent_decode, problem,
    with_etag,
};
use crate::{
    command::{Condition, Refusal, Write, Written},
    error::StoreError,
    keyvalue::{Item, KeyValue, ListQuery, Page},
    limits::{KEY_BYTES_MAX, WAIT_MAX},
};

/// Answers `request` from `bucket`. Errors become responses.
pub async fn serve(bucket: &dyn KeyValue, request: DataRequest<'_>) -> Response<Bytes> {
    let is_head = request.method == Method::HEAD;
    let mut response = dispatch(bucket, request).await.unwrap_or_else(|error| error_response(&error));
    if is_head {
        let length = HeaderValue::from(std::mem::take(response.body_mut()).len());
        response.headers_mut().insert(header::CONTENT_LENGTH, length);
    }
    response
}

async fn dispatch(bucket: &dyn KeyValue, request: DataRequest<'_>) -> Result<Response<Bytes>, StoreError> {
    let key = percent_decode(request.path)?;
    let parameters = |known| Parameters::parse(request.query, known);
    let write = match (request.method.as_str(), key.is_empty()) {
        ("GET" | "HEAD", true) => {
            let parameters = parameters(&["prefix", "cursor", "limit", "values", "since", "wait"])?;
            return match failed_precondition(request.headers, None, StatusCode::NOT_MODIFIED) {
                Some(response) => Ok(response),
                None => list(bucket, &parameters).await,
            };
        }
        ("GET" | "HEAD", false) => {
            parameters(&[])?;
            return get(bucket, key, request.headers).await;
        }
        // RFC 9110, 14.5: the piece must not be taken for the whole value.
        ("PUT", false) if request.headers.contains_key(header::CONTENT_RANGE) => {
            return Err(invalid("partial writes are not supported: send the value without `Content-Range`"));
        }
        ("PUT" | "POST" | "DELETE", false) if is_weak_match(request.headers) => {
            let message = "the condition does not hold: a weak ETag never matches in `If-Match`";
            return Ok(problem(StatusCode::PRECONDITION_FAILED, Code::E0403, message, "send the version of the key without `W/`"));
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
        ("DELETE", true) if parameters(&["all"])?.flag("all")? => {
            match failed_precondition(request.headers, None, StatusCode::PRECONDITION_FAILED) {
                Some(response) => return Ok(response),
                None => Write::Clear,
            }
        }
        ("DELETE", true) => return Err(invalid("name a key in the path, or delete all keys with ?all=true")),
        ("PUT" | "POST", true) => return Err(invalid("name a key in the path")),
        (other, _) => return Ok(method_not_allowed("bucket", other, "GET, HEAD, PUT, POST, DELETE")),
    };
    let written = bucket.write(vec![write]).await?.pop().ok_or_else(|| StoreError::InDoubt("the answer is empty".to_owned()))?;
    Ok(match written {
        Written::Set { version, created: true } => with_etag(empty(StatusCode::CREATED), version),
        Written::Set { version, created: false } => with_etag(empty(StatusCode::NO_CONTENT), version),
        Written::Deleted { existed: true } => empty(StatusCode::NO_CONTENT),
        Written::Deleted { existed: false } => missing_key(&key),
        Written::Added { version, sum } => with_etag(content(StatusCode::OK, "text/plain", sum.to_string().into()), version),
        Written::Cleared { keys } => json_response(StatusCode::OK, &json!({"deleted": keys})),
        Written::Published { .. } | Written::Messages { .. } => return Err(StoreError::InDoubt("the answer is about a topic".to_owned())),
    })
}

async fn get(bucket: &dyn KeyValue, key: String, headers: &HeaderMap) -> Result<Response<Bytes>, StoreError> {
    let Some(entry) = bucket.get(key.clone()).await? else { return Ok(missing_key(&key)) };
    let failed = failed_precondition(headers, Some(entry.version), StatusCode::NOT_MODIFIED);
    let response = failed.unwrap_or_else(|| content(StatusCode::OK, "application/octet-stream", entry.value));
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

/// The response if a condition does not hold for an existing key with `version`, or for the bucket itself, which has no ETag (RFC 9110, 13.2.2).
/// `on_match` is the status if `If-None-Match` matches.
fn failed_precondition(headers: &HeaderMap, version: Option<u64>, on_match: StatusCode) -> Option<Response<Bytes>> {
    let matches = |tag: &str| tag == "*" || version.is_some() && version_of(tag) == version;
    let status = if headers.contains_key(header::IF_MATCH) && !tags(headers, header::IF_MATCH).any(matches) {
        StatusCode::PRECONDITION_FAILED
    } else {
        tags(headers, header::IF_NONE_MATCH).any(|tag| matches(tag.trim_start_matches("W/"))).then_some(on_match)?
    };
    Some(match version {
        _ if status == StatusCode::NOT_MODIFIED => empty(status),
        Some(_) => error_response(&StoreError::Refused(Refusal::ConditionFailed { found: version })),
        None => problem(status, Code::E0403, "the condition does not hold: the bucket exists and has no ETag", "only a key has a version"),
    })
}

fn tags(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().filter_map(|tags| tags.to_str().ok()).flat_map(|tags| tags.split(',')).map(str::trim)
}

fn is_weak_match(headers: &HeaderMap) -> bool {
    headers.contains_key(header::IF_MATCH) && tags(headers, header::IF_MATCH).all(|tag| tag.starts_with("W/"))
}

/// Of a strong tag. Accepts the `version` of a list, which has no quotes.
fn version_of(tag: &str) -> Option<u64> {
    tag.trim_matches('"').parse().ok()
}

fn missing_key(key: &str) -> Response<Bytes> {
    problem(StatusCode::NOT_FOUND, Code::E0402, &format!("the key `{}` does not exist", clip(key)), "")
}
