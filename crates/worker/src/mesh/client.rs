//! Requests to instances on other nodes: HTTP/2 over mutual TLS, on a pool of connections per node. Reports
//! whether a failed request may be retried; the gateway chooses the node and retries.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::OptionFuture;
use gateway::{Attendance, CallError, CallErrorKind, LocalRequest, Retry, mesh};
use http::{HeaderMap, Request, Response, header};
use http_body::Body as _;
use http_body_util::{BodyExt, Empty, Full};
use model::{Code, id::NodeId, problem::chain};
use tokio::time::Instant;
use transport::{Channel, ChannelConfig, ChannelError, Delivery, Dialer, ExpectedPeer, FlowControl, NodeIdentity, Role};

use crate::{
    limits::{
        BROADCAST_SENT_MAX, HOP_FRAME_BYTES, HOP_IDLE_MAX, HOP_PING_EVERY, HOP_PING_MAX, HOP_SMALL_WINDOW_BYTES, MESH_KEEP_ALIVE_EVERY,
        MESH_KEEP_ALIVE_MAX,
    },
    mesh::{
        pool::{NodePool, WindowBudget},
        remote_body::RemoteBody,
        upload::{UploadBody, signal},
    },
};

/// The connections to all other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MeshClient(Arc<ConnectionPool>);

#[derive(Debug)]
struct ConnectionPool {
    dialer: Dialer,
    nodes: ArcSwap<HashMap<NodeId, Arc<Node>>>,
    windows: Arc<WindowBudget>,
    cores: usize,
}

/// Another node.
#[derive(Debug)]
struct Node {
    address: String,
    pool: NodePool<Channel>,
    /// Apart from requests, which could take all streams.
    broadcasts: OnceLock<Channel>,
}

impl MeshClient {
    /// Connects with `dialer`. No node is known yet.
    pub fn new(dialer: Dialer) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(ConnectionPool { dialer, nodes: ArcSwap::default(), windows: Arc::default(), cores }))
    }

    /// Replaces the set of known nodes. Requests in flight finish; connections to a removed node close after their
    /// last request.
    pub fn set_addresses<'a>(&self, addresses: impl Iterator<Item = (NodeId, &'a str)>) {
        let known = self.0.nodes.load();
        let hop = |(node, address): (NodeId, &str)| {
            let same = known.get(&node).filter(|hop| hop.address == address).cloned();
            (
                node,
                same.unwrap_or_else(|| {
                    Arc::new(Node { address: address.to_owned(), pool: NodePool::new(self.0.cores), broadcasts: OnceLock::new() })
                }),
            )
        };
        self.0.nodes.store(Arc::new(addresses.map(hop).collect()));
    }

    /// The other nodes.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.0.nodes.load().keys().copied().collect()
    }

    /// A connection to `node` that no request shares.
    pub fn separate_channel(&self, node: NodeId) -> Option<Channel> {
        Some(self.0.nodes.load().get(&node)?.channel(node, &self.0.dialer, mesh::STREAM_WINDOW_BYTES))
    }

    /// Hands encoded broadcasts to the gateway of `node`.
    ///
    /// # Errors
    /// It is unreachable, or of a release without WebSockets.
    pub async fn broadcast(&self, node: NodeId, body: Bytes) -> Result<(), CallError> {
        let Some(hop) = self.0.nodes.load().get(&node).cloned() else { return Ok(()) };
        let channel = hop.broadcasts.get_or_init(|| hop.channel(node, &self.0.dialer, mesh::STREAM_WINDOW_BYTES));
        let send = || {
            let body = Full::new(body.clone()).map_err(|never| match never {}).boxed_unsync();
            let request = Request::post("/").header(mesh::BROADCAST_HEADER, "1").body(body).expect("its parts are constants");
            channel.request(request, BROADCAST_SENT_MAX)
        };
        let response = match send().await {
            // The connection may have just ended.
            Err(error) if error.delivery() == Delivery::NotSent => send().await,
            sent => sent,
        };
        let response = response.map_err(|error| call_error(&error))?;
        mesh::error_from_response(response.status(), response.headers()).map_or(Ok(()), Err)
    }

    /// Takes a stream to `node`. The future sends `request` to an instance there and waits for the response head;
    /// dropping it or an incomplete response cancels the request. No `async fn`: that would store the request three times.
    ///
    /// # Errors
    /// The node is unreachable, refuses the request or breaks off; [`CallError::retry`] shows whether it may have read
    /// the request.
    pub fn call(
        &self,
        node: NodeId,
        request: LocalRequest,
    ) -> Result<impl Future<Output = Result<Response<RemoteBody>, CallError>> + Send + use<>, CallError> {
        let id = mesh::CallId::random();
        let call = mesh::call_header(&request, Some(id));
        let LocalRequest { mut request, target, deadline, .. } = request;
        let Some(hop) = self.0.nodes.load().get(&node).cloned() else {
            return Err(unreachable(format!("{node} left the cluster"), Retry::Unread));
        };
        let is_tunnel = mesh::encode_handshake(&mut request);
        let stream = if is_tunnel {
            Some(hop.pool.tunnel_stream(|| hop.tunnel_channel(node, &self.0.dialer)))
        } else {
            let window = self.0.windows.take(&target, request.headers());
            hop.pool.stream(window, |window_bytes| hop.channel(node, &self.0.dialer, window_bytes))
        };
        let stream = Arc::new(stream.ok_or_else(|| all_connections_full(node))?);
        request.headers_mut().insert(mesh::CALL_HEADER, call);
        exclude_from_hpack(request.headers_mut());
        let await_read = request.headers().contains_key(header::EXPECT).then(|| deadline.saturating_duration_since(Instant::now()));
        let client_left = request.extensions_mut().remove().map(|Attendance { client_left, .. }| client_left);
        let mut upload = None;
        let request = request.map(|body| {
            if body.is_end_stream() {
                // Hides the size, from which hyper would add a `Content-Length` that the client did not send.
                return Empty::<Bytes>::new().map_frame(|frame| frame).map_err(|never| match never {}).boxed_unsync();
            }
            let (body, handle) = UploadBody::new(id, body, stream.clone(), await_read);
            upload = Some(handle);
            body.boxed_unsync()
        });
        Ok(async move {
            let left = deadline.saturating_duration_since(Instant::now());
            let report_disconnect = client_left.map(|client_left| async {
                client_left.cancelled_owned().await;
                signal(&stream, mesh::UploadSignal::ClientLeft(id), left).await;
                std::future::pending::<Infallible>().await
            });
            let mut response = tokio::select! {
                biased;
                response = stream.connection().request(request, left) => response.map_err(|error| call_error(&error))?,
                Some(never) = OptionFuture::from(report_disconnect) => match never {},
            };
            if let Some(failure) = mesh::error_from_response(response.status(), response.headers()) {
                return Err(failure);
            }
            if is_tunnel {
                mesh::decode_handshake_response(&mut response);
                response.extensions_mut().insert(stream.clone());
            }
            Ok(RemoteBody::wrap(response, stream, upload))
        })
    }
}

/// Marks headers that differ in each request as sensitive: HPACK would store their values in place of reusable ones.
fn exclude_from_hpack(headers: &mut HeaderMap) {
    for name in [mesh::CALL_HEADER.as_str(), "x-request-id", "traceparent"] {
        if let Some(value) = headers.get_mut(name) {
            value.set_sensitive(true);
        }
    }
}

impl Node {
    fn channel(&self, node: NodeId, dialer: &Dialer, stream_window: u32) -> Channel {
        Channel::new(self.config(node, dialer, stream_window))
    }

    /// A tunnel cannot be retried on another node, so it waits longer for a silent node than a request does.
    fn tunnel_channel(&self, node: NodeId, dialer: &Dialer) -> Channel {
        Channel::new(ChannelConfig {
            ping_every: MESH_KEEP_ALIVE_EVERY,
            ping_max: MESH_KEEP_ALIVE_MAX,
            ping_while_idle: true,
            idle_max: None,
            ..self.config(node, dialer, HOP_SMALL_WINDOW_BYTES)
        })
    }

    fn config(&self, node: NodeId, dialer: &Dialer, stream_window: u32) -> ChannelConfig {
        let cluster = dialer.credentials.current().identity().cluster;
        let expected = ExpectedPeer::Node(NodeIdentity { cluster, node, role: Role::Worker });
        // Enough for all streams: with less, a few unread responses would block the others.
        let connection_window = mesh::STREAMS_MAX * stream_window;
        ChannelConfig {
            ping_every: HOP_PING_EVERY,
            ping_max: HOP_PING_MAX,
            ping_while_idle: false,
            idle_max: Some(HOP_IDLE_MAX),
            flow_control: Some(FlowControl { stream_window, connection_window, frame_max: HOP_FRAME_BYTES }),
            ..ChannelConfig::new(dialer.clone(), self.address.as_str(), expected)
        }
    }
}

fn all_connections_full(node: NodeId) -> CallError {
    let message = format!("all connections to {node} have the maximum of open requests");
    CallError { kind: CallErrorKind::Overloaded, code: Code::E0504, message, retry: Retry::Unread }
}

fn call_error(error: &ChannelError) -> CallError {
    unreachable(chain(error), if error.delivery() == Delivery::NotSent { Retry::Unread } else { Retry::Broken })
}

fn unreachable(message: String, retry: Retry) -> CallError {
    CallError { kind: CallErrorKind::Unreachable, code: Code::E0515, message, retry }
}
