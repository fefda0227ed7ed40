//! Requests and responses with whole bodies, on the streams of `wasi:http` 0.3.

pub use wasip3::http::types::{ErrorCode, Method, Request, Response};
use wasip3::{
    http::{
        client,
        types::{Fields, Scheme},
    },
    wit_bindgen::{StreamReader, StreamResult, StreamWriter, spawn_local},
    wit_future, wit_stream,
};

/// Bytes of a body: a page of a store after JSON has escaped it.
const BODY_BYTES_MAX: usize = 4 << 20;

pub const JSON: (&str, &str) = ("content-type", "application/json");

pub type Headers<'a> = &'a [(&'a str, &'a str)];

/// An error with the status that the client gets.
pub struct Failure {
    pub status: u16,
    pub message: String,
}

impl Failure {
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub fn not_found() -> Self {
        Self::new(404, "there is no such path or method")
    }

    pub fn into_response(self) -> Response {
        json(self.status, &serde_json::json!({"error": self.message}))
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::new(500, format!("unexpected JSON: {error}"))
    }
}

/// A request to this component.
pub struct Incoming {
    pub method: Method,
    pub path: String,
    pub body: Vec<u8>,
    query: String,
    headers: Vec<(String, Vec<u8>)>,
}

impl Incoming {
    pub async fn read(request: Request) -> Result<Self, Failure> {
        let target = request.get_path_with_query().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let method = request.get_method();
        let headers = request.get_headers().copy_all();
        let (_, result) = wit_future::new(|| Ok(()));
        let (body, _trailers) = Request::consume_body(request, result);
        Ok(Self { method, path: path.to_owned(), query: query.to_owned(), headers, body: collect(body).await? })
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).and_then(|(_, value)| str::from_utf8(value).ok())
    }

    /// A parameter of the query, not decoded.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }
}

/// The response of a link.
pub struct Reply {
    pub status: u16,
    pub etag: String,
    pub body: Vec<u8>,
}

impl Reply {
    /// Turns every status but 2xx into 503, which makes drones and the queue try again.
    pub fn success(self) -> Result<Self, Failure> {
        match self.status {
            200..300 => Ok(self),
            status => Err(Failure::new(503, format!("a link answered {status}: {:.200}", String::from_utf8_lossy(&self.body)))),
        }
    }

    pub fn json<T: serde::de::DeserializeOwned>(self) -> Result<T, Failure> {
        Ok(serde_json::from_slice(&self.success()?.body)?)
    }
}

pub async fn get(link: &str, target: &str) -> Result<Reply, Failure> {
    send(Method::Get, link, target, &[], Vec::new()).await
}

/// Sends a request to `http://LINK.internal`: a component, a bucket or a queue.
pub async fn send(method: Method, link: &str, target: &str, headers: Headers<'_>, body: Vec<u8>) -> Result<Reply, Failure> {
    let contents = (!body.is_empty()).then(|| {
        let (mut writer, reader) = wit_stream::new();
        spawn_local(async move { drop(writer.write_all(body).await) });
        reader
    });
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (request, _) = Request::new(fields(headers), contents, trailers, None);
    request
        .set_method(&method)
        .and(request.set_scheme(Some(&Scheme::Http)))
        .and(request.set_authority(Some(&format!("{link}.internal"))))
        .and(request.set_path_with_query(Some(target)))
        .map_err(|()| Failure::new(500, format!("`{target}` is not a path")))?;
    let response = client::send(request).await.map_err(|code| Failure::new(503, format!("`{link}` did not answer: {code:?}")))?;
    let status = response.get_status_code();
    let etag = response.get_headers().get("etag").pop().and_then(|value| String::from_utf8(value).ok()).unwrap_or_default();
    let (_, result) = wit_future::new(|| Ok(()));
    let (body, _trailers) = Response::consume_body(response, result);
    Ok(Reply { status, etag, body: collect(body).await? })
}

pub fn json(status: u16, value: &serde_json::Value) -> Response {
    respond(status, &[JSON, ("cache-control", "no-store")], value.to_string().into_bytes())
}

pub fn no_content(headers: Headers) -> Response {
    response(204, headers, None)
}

pub fn respond(status: u16, headers: Headers, body: Vec<u8>) -> Response {
    let length = body.len().to_string();
    let headers = [headers, &[("content-length", &length)]].concat();
    stream(status, &headers, |mut writer| async move { drop(writer.write_all(body).await) })
}

/// A response whose body `write` produces after the handler has returned.
pub fn stream<W: Future<Output = ()> + 'static>(status: u16, headers: Headers, write: impl FnOnce(StreamWriter<u8>) -> W) -> Response {
    let (writer, reader) = wit_stream::new();
    spawn_local(write(writer));
    response(status, headers, Some(reader))
}

fn response(status: u16, headers: Headers, body: Option<StreamReader<u8>>) -> Response {
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (response, _) = Response::new(fields(&[headers, &[("x-content-type-options", "nosniff")]].concat()), body, trailers);
    response.set_status_code(status).expect("the status is a constant");
    response
}

fn fields(headers: Headers) -> Fields {
    let list: Vec<_> = headers.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec())).collect();
    Fields::from_list(&list).expect("headers are constants or validated")
}

async fn collect(mut reader: StreamReader<u8>) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    while body.len() <= BODY_BYTES_MAX {
        body.reserve(4 << 10);
        let (result, longer) = reader.read(body).await;
        body = longer;
        if !matches!(result, StreamResult::Complete(_)) {
            return Ok(body);
        }
    }
    Err(Failure::new(413, "the body is too large"))
}
