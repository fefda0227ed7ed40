//! The HTTP/2 connections to a sandbox that takes connections as calls. Its driver sends requests as to a command, and accepts each new
//! connection in place of the guest. The pool counts the requests, and never the calls.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use model::upstream::Protocol;
use tokio::{
    io::AsyncWriteExt as _,
    sync::oneshot,
    time::{Instant, Sleep, sleep},
};
use wasmtime_wasi_http::WasiBody;

use super::{exchange::Exchange, policy::ReusePolicy, pool::SharedRequest, shared_sandbox::SharedSandbox};
use crate::{
    handler::GuestResponse,
    listen::{
        call::{self, FORWARDED_FOR, StreamCall},
        connections::{Connections, Peer, Way},
        limits::SWEEP_INTERVAL,
        pipe::{GuestEnd, Writer},
        port::{Listener, Port},
    },
    request::{Purpose, Scheme},
};

pub(super) struct CallConnections {
    connections: Connections,
    listener: Listener,
    /// Set while a connection is open.
    sweep: Option<Pin<Box<Sleep>>>,
}

/// A connection that the guest has yet to get.
pub(super) struct NewConnection {
    pub(super) call: Request<WasiBody>,
    /// Takes the body of its response.
    pub(super) output: Writer,
}

/// Whether `request` travels on such a connection, and not as a call of its own.
pub(super) fn carries<B>(policy: &ReusePolicy, request: &Request<B>, purpose: Purpose) -> bool {
    policy.shares_calls() && purpose != Purpose::Wake && request.extensions().get::<StreamCall>().is_none()
}

impl CallConnections {
    pub(super) fn new() -> Box<Self> {
        let port = Port::new(0);
        Box::new(Self { listener: port.listen(0), connections: Connections::new(port), sweep: None })
    }

    /// Sends the request on a connection of its client. Returns that connection if it is new.
    pub(super) fn send(&mut self, job: SharedRequest, sandbox: &Arc<SharedSandbox>) -> Option<NewConnection> {
        let (now, peer) = (Instant::now(), peer_of(&job));
        // The port opens a connection only for a listener that waits.
        let _ = self.listener.accept();
        let way = self.connections.choose_way(Protocol::Http2, peer, now).expect("the listener waits");
        let head = matches!(way, Way::New(..)).then(|| call::head(&job.request, &[]));
        if head.is_some() {
            // Many clients with one request each would otherwise fill the memory of the guest.
            self.connections.sweep(now);
        }
        Exchange::new(job, sandbox, Protocol::Http2).send(&mut self.connections, way, now);
        let (Some(head), Poll::Ready(Some(GuestEnd { input, output }))) = (head, self.listener.accept()) else { return None };
        Some(NewConnection { call: head.map(|()| call::body(input)), output })
    }

    /// Runs the connections, and closes those that are not needed: a sandbox can be idle or end only after its last call.
    pub(super) fn poll(&mut self, sandbox: &SharedSandbox, context: &mut Context<'_>) {
        if self.is_finished() {
            return;
        }
        sandbox.name_only_request();
        self.connections.poll(context);
        if sandbox.is_closed() {
            self.connections.close_all();
        }
        while !self.connections.is_empty()
            && self.sweep.get_or_insert_with(|| Box::pin(sleep(SWEEP_INTERVAL))).poll_unpin(context).is_ready()
        {
            self.sweep = None;
            self.connections.sweep(Instant::now());
        }
    }

    /// Whether every connection has ended, and every request has its result.
    pub(super) fn is_finished(&self) -> bool {
        self.connections.is_finished()
    }
}

/// Passes the response to a call to the `output` of its connection.
pub(super) async fn relay(answered: oneshot::Receiver<GuestResponse>, mut output: Writer) {
    let Ok(Ok(response)) = answered.await else { return };
    let mut body = response.into_body();
    while let Some(Ok(frame)) = body.frame().await {
        if !output.0.is_open() || output.write_all(&frame.into_data().unwrap_or_default()).await.is_err() {
            return;
        }
    }
}

fn peer_of(job: &SharedRequest) -> Peer {
    let hops = job.request.headers().get_all(FORWARDED_FOR).iter().next_back();
    let address = hops.and_then(|hops| std::str::from_utf8(hops.as_bytes().rsplit(|byte| *byte == b',').next()?).ok()?.trim().parse().ok());
    Peer { address, is_secure: job.scheme == Scheme::Https }
}
