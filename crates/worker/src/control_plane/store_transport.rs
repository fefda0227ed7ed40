//! Sends the batches of the store client, and pulls of messages, to a control plane.

use api::{
    node::{PULL_PATH, STORE_READ_PATH, STORE_WRITE_PATH, WATCH_MESSAGES_PATH},
    store_client::StoreTransport,
};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full, Limited};
use serde::de::DeserializeOwned;
use storage::{
    StoreError, StoreFuture,
    command::Written,
    limits::MESSAGE_BYTES_MAX,
    wire::{self, PullAnswer, PullRequest, ReadBatch, ReadResult, WatchAnswer, Watched, WriteBatch},
};

use crate::control_plane::connection::{ControlPlaneResponse, ControlPlaneTransport};

impl StoreTransport for ControlPlaneTransport {
    fn write<'a>(&'a self, batch: &'a WriteBatch) -> StoreFuture<'a, Vec<Result<Vec<Written>, StoreError>>> {
        Box::pin(exchange(self, STORE_WRITE_PATH, wire::encode(batch)))
    }

    fn read<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
        Box::pin(exchange(self, STORE_READ_PATH, wire::encode(batch)))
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
    let failed = |reason: String| StoreError::InDoubt(format!("the control plane does not answer: {reason}"));
    let request = Request::post(path).header(header::HOST, "localhost").body(Full::new(batch)).expect("a constant path is one");
    let ControlPlaneResponse { response, server: _connection } =
        transport.send(request).await.map_err(|error| failed(error.to_string()))?;
    if !response.status().is_success() {
        return Err(failed(format!("status {}", response.status())));
    }
    let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await.map_err(|error| failed(error.to_string()))?;
    wire::decode::<Result<A, StoreError>>(&body.to_bytes()).map_err(failed)?
}
