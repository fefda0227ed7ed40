//! Sends the batches of the store client, and pulls of messages, to a control plane.

use api::{
    node::{PULL_PATH, STORE_LOCAL_READ_PATH, STORE_READ_PATH, STORE_WRITE_PATH, WATCH_MESSAGES_PATH},
    store_client::StoreTransport,
};
use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use storage::{
    StoreError, StoreFuture,
    command::Written,
    limits::MESSAGE_BYTES_MAX,
    wire::{self, PullAnswer, PullRequest, ReadBatch, ReadResult, WatchAnswer, Watched, WriteBatch},
};

use crate::control_plane::{
    connection::{ControlPlaneResponse, ControlPlaneTransport, send_over},
    servers::{Server, Servers},
};

impl StoreTransport for ControlPlaneTransport {
    fn write<'a>(&'a self, batch: &'a WriteBatch) -> StoreFuture<'a, Vec<Result<Vec<Written>, StoreError>>> {
        Box::pin(exchange(self, STORE_WRITE_PATH, wire::encode(batch)))
    }

    fn read<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
        Box::pin(exchange(self, STORE_READ_PATH, wire::encode(batch)))
    }

    fn read_local<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
        let batch = wire::encode(batch);
        let Some((servers, (server, channel))) = self.servers().and_then(|servers| Some((servers, servers.near_channel()?))) else {
            return Box::pin(exchange(self, STORE_LOCAL_READ_PATH, batch));
        };
        Box::pin(async move {
            let mut attempt = NearAttempt { servers, server, has_failed: true };
            let answer = match send_over(&channel, request(STORE_LOCAL_READ_PATH, batch.clone())).await {
                Ok(response) => decode(response).await,
                // With its server down, a region reads from afar.
                Err(_) => return exchange(self, STORE_LOCAL_READ_PATH, batch).await,
            };
            attempt.has_failed = answer.is_err();
            answer
        })
    }
}

/// The next attempt goes to another server of this region, unless this one has answered. Also after a timeout, which drops it.
struct NearAttempt<'a> {
    servers: &'a Servers,
    server: Server,
    has_failed: bool,
}

impl Drop for NearAttempt<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.servers.try_next_near(&self.server);
        }
    }
}

impl ControlPlaneTransport {
    /// One attempt, which may wait for messages.
    pub async fn pull(&self, request: &PullRequest) -> PullAnswer {
        exchange(self, PULL_PATH, wire::encode(request)).await
    }

    /// Waits until some of `consumers` should pull, or for a second.
    pub async fn watch_messages(&self, consumers: &[Watched]) -> WatchAnswer {
        exchange(self, WATCH_MESSAGES_PATH, wire::encode(&consumers)).await
    }
}

/// Without an answer it is unknown how far a batch came.
async fn exchange<A: DeserializeOwned>(transport: &ControlPlaneTransport, path: &str, batch: Bytes) -> Result<A, StoreError> {
    let ControlPlaneResponse { response, server: _connection } =
        transport.send(request(path, batch)).await.map_err(|error| failed(error.to_string()))?;
    decode(response).await
}

fn request(path: &str, batch: Bytes) -> Request<Full<Bytes>> {
    Request::post(path).header(header::HOST, "localhost").body(Full::new(batch)).expect("a constant path is one")
}

fn failed(reason: String) -> StoreError {
    StoreError::InDoubt(format!("the control plane does not answer: {reason}"))
}

async fn decode<A: DeserializeOwned>(response: Response<Incoming>) -> Result<A, StoreError> {
    if !response.status().is_success() {
        return Err(failed(format!("status {}", response.status())));
    }
    let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await.map_err(|error| failed(error.to_string()))?;
    wire::decode::<Result<A, StoreError>>(&body.to_bytes()).map_err(failed)?
}
