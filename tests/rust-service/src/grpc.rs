//! gRPC's test service and its client, which behave as those in tests/parity/go/cmd/rpc. They need no generated code, and so no `protoc`.

use std::{convert::Infallible, future, time::Duration};

use anyhow::Result;
use axum::{Router, extract, http::uri::PathAndQuery, routing::post};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{
    Code, Request, Response, Status, Streaming, client,
    metadata::MetadataValue,
    server,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

const EMPTY: &str = "/grpc.testing.TestService/EmptyCall";
const UNARY: &str = "/grpc.testing.TestService/UnaryCall";
const DOWNLOAD: &str = "/grpc.testing.TestService/StreamingOutputCall";
const UPLOAD: &str = "/grpc.testing.TestService/StreamingInputCall";
const CONVERSE: &str = "/grpc.testing.TestService/FullDuplexCall";

/// Larger than a window of HTTP/2.
const LARGE: &[u8] = &[0; 300_000];

#[derive(Clone, prost::Message)]
struct Payload {
    #[prost(bytes, tag = 2)]
    body: Vec<u8>,
}

/// `SimpleRequest` and `StreamingOutputCallRequest`.
#[derive(Clone, prost::Message)]
struct Question {
    #[prost(message, tag = 3)]
    payload: Option<Payload>,
}

/// `SimpleResponse`, `StreamingOutputCallResponse` and `StreamingInputCallRequest`.
#[derive(Clone, prost::Message)]
struct Part {
    #[prost(message, tag = 1)]
    payload: Option<Payload>,
    #[prost(string, tag = 2)]
    username: String,
}

impl Question {
    fn of(body: &[u8]) -> Self {
        Self { payload: Part::of(body).payload }
    }
}

impl Part {
    fn of(body: &[u8]) -> Self {
        Self { payload: Some(Payload { body: body.to_vec() }), username: String::new() }
    }

    fn text(self) -> String {
        String::from_utf8_lossy(&self.payload.unwrap_or_default().body).into_owned()
    }
}

macro_rules! method {
    ($kind:ident, $handler:expr) => {
        post(move |request: extract::Request| async move {
            Ok::<_, Infallible>(server::Grpc::new(ProstCodec::default()).$kind(tower::service_fn($handler), request).await)
        })
    };
}

pub fn service() -> Router {
    let never = |_: Request<()>| future::pending::<Result<Response<()>, Status>>();
    let download = |request: Request<Question>| async {
        let parts = request.into_inner().payload.unwrap_or_default().body.into_iter().map(|letter| Ok(Part::of(&[letter])));
        Ok(Response::new(tokio_stream::iter(parts.chain([Err(failure(Code::OutOfRange))]))))
    };
    let upload = |request: Request<Streaming<Part>>| async {
        let parts: Result<Vec<_>, _> = request.into_inner().collect().await;
        Ok(Response::new(parts?.into_iter().map(|part| part.text().len() as i32).sum::<i32>()))
    };
    let converse = |request: Request<Streaming<Question>>| async {
        Ok(Response::new(request.into_inner().map(|question| Ok(Part { payload: question?.payload, username: String::new() }))))
    };
    Router::new()
        .route(EMPTY, method!(unary, never))
        .route(UNARY, method!(unary, echo))
        .route(DOWNLOAD, method!(server_streaming, download))
        .route(UPLOAD, method!(client_streaming, upload))
        .route(CONVERSE, method!(streaming, converse))
}

async fn echo(request: Request<Question>) -> Result<Response<Part>, Status> {
    let (metadata, _, question) = request.into_parts();
    let payload = question.payload.ok_or_else(|| failure(Code::InvalidArgument))?;
    let mut response =
        Response::new(Part { payload: Some(payload), username: format!("deadline={}", metadata.contains_key("grpc-timeout")) });
    metadata.get("user_id").map(|user| response.metadata_mut().insert("seen_user", user.clone()));
    Ok(response)
}

fn failure(code: Code) -> Status {
    let mut status = Status::new(code, "100% übel");
    status.metadata_mut().insert_bin("reason-bin", MetadataValue::from_bytes(&[0, 255]));
    status
}

/// Makes each kind of call, and returns a line for each.
pub async fn report(url: String) -> Result<String> {
    let mut client = Client(client::Grpc::new(Endpoint::from_shared(url)?.connect().await?));
    let (metadata, part, _) = client.unary(UNARY, Question::of(LARGE), Duration::from_secs(60)).await?.into_parts();
    let user = metadata.get("seen_user").and_then(|user| user.to_str().ok()).unwrap_or_default();
    let mut lines = vec![format!("{} {} [{user}]", part.clone().text().len(), part.username)];
    lines.extend(client.unary(UNARY, Question::default(), Duration::from_secs(60)).await.err().map(|status| describe(&status)));
    lines.extend([client.download().await?, client.upload().await?, client.converse().await?]);
    let late = client.unary(EMPTY, Question::default(), Duration::from_millis(500)).await.err();
    let has_expired = |status: &Status| matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded);
    lines.extend(late.map(|status| if has_expired(&status) { "expired".to_owned() } else { describe(&status) }));
    Ok(lines.join("\n") + "\n")
}

fn describe(status: &Status) -> String {
    let reason = status.metadata().get_bin("reason-bin").and_then(|reason| reason.to_bytes().ok()).unwrap_or_default();
    format!("{:?} {} [{reason:x}]", status.code(), status.message())
}

struct Client(client::Grpc<Channel>);

impl Client {
    async fn ready(&mut self) -> Result<&mut client::Grpc<Channel>, Status> {
        self.0.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(&mut self.0)
    }

    async fn unary(&mut self, path: &'static str, question: Question, timeout: Duration) -> Result<Response<Part>, Status> {
        let mut request = Request::new(question);
        request.set_timeout(timeout);
        request.metadata_mut().insert("user_id", MetadataValue::from_static("ada"));
        self.ready().await?.unary(request, PathAndQuery::from_static(path), ProstCodec::default()).await
    }

    async fn download(&mut self) -> Result<String> {
        let (request, path) = (Request::new(Question::of(b"abc")), PathAndQuery::from_static(DOWNLOAD));
        let parts = self.ready().await?.server_streaming(request, path, ProstCodec::default()).await?.into_inner();
        let words: Vec<_> = parts.map(|part| part.map_or_else(|status| describe(&status), Part::text)).take(4).collect().await;
        Ok(words.join(" "))
    }

    async fn upload(&mut self) -> Result<String> {
        let (request, path) = (Request::new(tokio_stream::iter([LARGE; 3].map(Part::of))), PathAndQuery::from_static(UPLOAD));
        let size: i32 = self.ready().await?.client_streaming(request, path, ProstCodec::default()).await?.into_inner();
        Ok(size.to_string())
    }

    /// Waits for the first answer before it sends the second message.
    async fn converse(&mut self) -> Result<String> {
        let (sender, receiver) = mpsc::channel(1);
        sender.send(Question::of(b"ping")).await?;
        let (request, path) = (Request::new(ReceiverStream::new(receiver)), PathAndQuery::from_static(CONVERSE));
        let mut parts: Streaming<Part> = self.ready().await?.streaming(request, path, ProstCodec::default()).await?.into_inner();
        let mut next = async || anyhow::Ok(parts.message().await?.map_or_else(|| "end".to_owned(), Part::text));
        let first = next().await?;
        sender.send(Question::of(b"pong")).await?;
        drop(sender);
        Ok(format!("{first} {} {}", next().await?, next().await?))
    }
}
