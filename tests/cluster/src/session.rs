//! One client's persistent connection to the API of one server, and the calls on a Config or a key. Owns the interpretation of responses: committed, rejected
//! or unknown; must never retry.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Method, Response, StatusCode, request::Builder};
use http_body_util::{BodyExt, Full};
use hyper::{Request, client::conn::http1::SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{net::TcpStream, task::JoinHandle};

use crate::history::VersionedValue;

mod store;

/// Name of the value that tests write into a Config.
const FIELD: &str = "value";

/// Padding of a value; random text would only cost the client time.
const PADDING: &str = "................................................................................................................................\
                       ................................................................................................................................";

/// A persistent connection that is opened on demand.
#[derive(Debug)]
pub struct Session {
    address: String,
    connection: Option<(SendRequest<Full<Bytes>>, JoinHandle<()>)>,
}

/// Why a call has no response.
#[derive(Debug)]
pub enum CallError {
    /// The request was not sent.
    NotSent(String),
    /// The request was sent, then the connection broke or timed out.
    Sent(String),
}

/// Result of a write.
#[derive(Debug)]
pub enum WriteResult {
    /// Replicated to a majority, with this version.
    Committed(u64),
    /// The Config has another version than the expected one.
    Conflict,
    /// Rejected without effect, or not sent.
    Refused(String),
    /// Sent without a definite response.
    Unknown(String),
    /// A response that no server may send.
    Unexpected(String),
}

/// Result of a read.
#[derive(Debug)]
pub enum ReadResult {
    /// The value; `None` for a missing Config.
    Found(Option<VersionedValue>),
    /// No response, or the server cannot serve reads now.
    Unavailable(String),
    /// A response that no server may send.
    Unexpected(String),
}

/// A Config to be written.
#[derive(Debug, Clone, Copy)]
pub struct Put<'a> {
    /// Its name.
    pub name: &'a str,
    /// The number in its value.
    pub value: u64,
    /// Size of the value, 20 to 256 bytes.
    pub bytes: usize,
    /// The expected version, for a compare-and-set.
    pub expect: Option<u64>,
    /// The idempotency key, the same in every attempt.
    pub key: &'a str,
}

impl Put<'_> {
    /// The body of the request.
    pub fn body(&self) -> Value {
        let mut value = format!("{:020}", self.value);
        value.push_str(&PADDING[..self.bytes.saturating_sub(value.len()).min(PADDING.len())]);
        match self.expect {
            Some(version) => json!({"data": {FIELD: value}, "expect": version}),
            None => json!({"data": {FIELD: value}}),
        }
    }
}

impl Session {
    /// `address` is `127.0.0.1:PORT`. The first call connects.
    pub fn new(address: &str) -> Self {
        Self { address: address.to_owned(), connection: None }
    }

    /// Sends one request and reads the complete response within `timeout`.
    ///
    /// # Errors
    /// The response is missing or incomplete; the next call opens another connection.
    pub async fn call(
        &mut self,
        method: Method,
        path: &str,
        body: Option<Value>,
        key: &str,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), CallError> {
        let response = self.send(Request::builder().method(method).uri(path), body, key, timeout).await?;
        Ok((response.status(), response.into_body()))
    }

    /// The JSON response to `GET path`; `None` unless its status is 200.
    pub async fn get_json(&mut self, path: &str, timeout: Duration) -> Option<Value> {
        let (status, body) = self.call(Method::GET, path, None, "", timeout).await.ok()?;
        serde_json::from_slice(&body).ok().filter(|_| status == StatusCode::OK)
    }

    async fn send(&mut self, request: Builder, body: Option<Value>, key: &str, timeout: Duration) -> Result<Response<Bytes>, CallError> {
        let mut sent = false;
        let answer = tokio::time::timeout(timeout, self.exchange(request, body, key, &mut sent)).await;
        let why = match answer {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => format!("no response within {timeout:?}"),
        };
        self.close();
        Err(if sent { CallError::Sent(why) } else { CallError::NotSent(why) })
    }

    async fn exchange(&mut self, request: Builder, body: Option<Value>, key: &str, sent: &mut bool) -> anyhow::Result<Response<Bytes>> {
        let body = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
        let mut request = request.header("host", &self.address);
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        if !key.is_empty() {
            request = request.header("idempotency-key", key);
        }
        let sender = self.sender().await?;
        *sent = true;
        let answer = sender.send_request(request.body(Full::new(body))?).await?;
        let (head, body) = answer.into_parts();
        Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
    }

    async fn sender(&mut self) -> anyhow::Result<&mut SendRequest<Full<Bytes>>> {
        let usable = match &mut self.connection {
            Some((sender, _)) => sender.ready().await.is_ok(),
            None => false,
        };
        if !usable {
            self.close();
            let stream = TcpStream::connect(self.address.parse::<SocketAddr>()?).await?;
            stream.set_nodelay(true)?;
            let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            let driver = tokio::spawn(async move {
                // The caller sees the error as the end of its request.
                let _ = connection.await;
            });
            sender.ready().await?;
            self.connection = Some((sender, driver));
        }
        let (sender, _) = self.connection.as_mut().expect("the connection was just opened");
        Ok(sender)
    }

    fn close(&mut self) {
        if let Some((_, driver)) = self.connection.take() {
            driver.abort();
        }
    }

    /// Writes a Config.
    pub async fn put(&mut self, put: Put<'_>, timeout: Duration) -> WriteResult {
        match self.call(Method::PUT, &path(put.name), Some(put.body()), put.key, timeout).await {
            Ok((status, body)) => interpret_write(status, &body),
            Err(CallError::NotSent(why)) => WriteResult::Refused(why),
            Err(CallError::Sent(why)) => WriteResult::Unknown(why),
        }
    }

    /// Reads a Config.
    pub async fn read(&mut self, name: &str, timeout: Duration) -> ReadResult {
        match self.call(Method::GET, &path(name), None, "", timeout).await {
            Ok((status, body)) => interpret_read(status, &body),
            Err(CallError::NotSent(why) | CallError::Sent(why)) => ReadResult::Unavailable(why),
        }
    }

    /// All Configs with the index of the read; with `stale`, the server's local copy.
    pub async fn list(&mut self, stale: bool, timeout: Duration) -> Option<(u64, Vec<(String, VersionedValue)>)> {
        let query = if stale { "?consistency=stale" } else { "" };
        let list = self.get_json(&format!("/v1/configs{query}"), timeout).await?;
        let items = list["items"].as_array()?.iter().map(|item| Some((item["name"].as_str()?.to_owned(), parse_value(item)?)));
        Some((list["resourceVersion"].as_u64()?, items.collect::<Option<_>>()?))
    }
}

/// The member list as the server at `address` has it: `/v1/cluster`.
pub async fn members(address: &str, timeout: Duration) -> Option<Value> {
    Session::new(address).get_json("/v1/cluster?consistency=stale", timeout).await
}

/// The API path of a Config.
pub fn path(name: &str) -> String {
    format!("/v1/namespaces/default/configs/{name}")
}

fn parse_value(config: &Value) -> Option<VersionedValue> {
    let text = config["data"][FIELD].as_str()?;
    Some(VersionedValue { value: text.get(..20)?.parse().ok()?, version: config["version"].as_u64()? })
}

/// Interprets the response to a read.
pub fn interpret_read(status: StatusCode, body: &[u8]) -> ReadResult {
    let response = || format!("{status}: {}", String::from_utf8_lossy(body));
    match status {
        StatusCode::OK => match serde_json::from_slice(body).ok().as_ref().and_then(parse_value) {
            Some(value) => ReadResult::Found(Some(value)),
            None => ReadResult::Unexpected(response()),
        },
        StatusCode::NOT_FOUND => ReadResult::Found(None),
        StatusCode::SERVICE_UNAVAILABLE => ReadResult::Unavailable(response()),
        _ => ReadResult::Unexpected(response()),
    }
}

/// Interprets the response to a write. E0422, E0407 and E0406 guarantee that nothing was written; E0431 does not.
pub fn interpret_write(status: StatusCode, body: &[u8]) -> WriteResult {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let why = || format!("{status}: {}", String::from_utf8_lossy(body));
    match (status, json["error"]["code"].as_str()) {
        (StatusCode::OK, _) => json["version"].as_u64().map_or_else(|| WriteResult::Unexpected(why()), WriteResult::Committed),
        (StatusCode::CONFLICT, Some("E0403")) => WriteResult::Conflict,
        (StatusCode::SERVICE_UNAVAILABLE, Some("E0422" | "E0407")) | (StatusCode::INSUFFICIENT_STORAGE, Some("E0406")) => {
            WriteResult::Refused(why())
        }
        // The leader refuses the writes that a removed server forwards until it stops.
        (StatusCode::FORBIDDEN, Some("E0421")) if why().contains("was removed from the cluster") => WriteResult::Refused(why()),
        (StatusCode::SERVICE_UNAVAILABLE, Some("E0431")) => WriteResult::Unknown(why()),
        _ => WriteResult::Unexpected(why()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_errors_count_as_not_written() {
        let check = |status: u16, code: &str, expected: &str| {
            let body = json!({"error": {"code": code}, "version": 7}).to_string();
            let found = format!("{:?}", interpret_write(StatusCode::from_u16(status).unwrap(), body.as_bytes()));
            assert!(found.starts_with(expected), "{status} {code}: {found}");
        };
        check(200, "", "Committed(7)");
        check(409, "E0403", "Conflict");
        check(409, "E0401", "Unexpected");
        check(503, "E0422", "Refused");
        check(503, "E0407", "Refused");
        check(503, "E0431", "Unknown");
        check(507, "E0406", "Refused");
        check(403, "E0421", "Unexpected");
        check(500, "", "Unexpected");
    }
}
