//! Transport to a control plane: the Unix socket of this node's own one, or mutual TLS to one server of the cluster.
//! `servers.rs` decides which one.

use std::{fmt, io, sync::Arc};

use api::node::{PULL_PATH, WATCH_MESSAGES_PATH};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use transport::Channel;

use crate::{
    control_plane::{
        fallback::{Fallback, Source},
        servers::{Connection, Servers},
        socket::ControlSocket,
    },
    limits::CONTROL_WAIT_MAX,
};

/// The transport to a control plane. Cheap to clone.
#[derive(Debug, Clone)]
pub enum ControlPlaneTransport {
    /// This node has a control plane.
    Socket(ControlSocket, Fallback),
    /// The control plane is on other nodes.
    Servers(Arc<Servers>),
}

/// A response whose body has not been read.
#[derive(Debug)]
pub struct ControlPlaneResponse {
    pub response: Response<Incoming>,
    /// The server that sent it; it keeps the connection to another node open.
    pub server: ServerHandle,
}

/// The server and connection of a response.
#[derive(Debug)]
pub enum ServerHandle {
    Remote(Arc<Servers>, Arc<Connection>),
    /// On a node with a control plane.
    Local(Arc<Source>),
}

impl ControlPlaneTransport {
    pub async fn send(&self, request: Request<Full<Bytes>>) -> io::Result<ControlPlaneResponse> {
        // Pulls wait at the server, and must not take the streams of reports and Store calls.
        let is_pull = [PULL_PATH, WATCH_MESSAGES_PATH].contains(&request.uri().path());
        let lost = || io::Error::new(io::ErrorKind::TimedOut, "the server does not answer heartbeats");
        match self {
            Self::Socket(socket, fallback) => {
                let source = fallback.source();
                let send = async {
                    match &source.remote {
                        Some(remote) => send_over(if is_pull { &remote.pull_channel } else { &remote.channel }, request).await,
                        None => socket.send(request).await,
                    }
                };
                let response = source.lost.run_until_cancelled(send).await.ok_or_else(lost)??;
                Ok(ControlPlaneResponse { response, server: ServerHandle::Local(source) })
            }
            Self::Servers(servers) => {
                let connection = servers.connection()?;
                let channel = if is_pull { &connection.pull_channel } else { &connection.channel };
                let answer = connection.lost.run_until_cancelled(send_over(channel, request)).await;
                let answer = answer.unwrap_or_else(|| Err(lost()));
                // A server may be reachable but unable to answer; another one may be able.
                if answer.as_ref().map_or(true, |response| response.status().is_server_error()) {
                    servers.try_next_server(&connection);
                }
                Ok(ControlPlaneResponse { response: answer?, server: ServerHandle::Remote(servers.clone(), connection) })
            }
        }
    }

    /// None on a node with a control plane.
    pub fn servers(&self) -> Option<&Servers> {
        match self {
            Self::Socket(..) => None,
            Self::Servers(servers) => Some(servers),
        }
    }
}

/// Sends `request` to the server of `channel`. Its failure changes no choice of a server.
pub async fn send_over(channel: &Channel, request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
    let request = request.map(|body| body.map_err(|never| match never {}).boxed_unsync());
    channel.request(request, CONTROL_WAIT_MAX / 2).await.map_err(io::Error::other)
}

impl ServerHandle {
    /// The response is of no use: the next request uses the next server, if there are several.
    pub fn try_next_server(&self) {
        if let Self::Remote(servers, connection) = self {
            servers.try_next_server(connection);
        }
    }

    /// Runs `read` as long as the worker follows this server; none if it has moved on.
    pub async fn while_followed<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        match self {
            Self::Remote(_, connection) => connection.replaced.run_until_cancelled(read).await,
            Self::Local(source) => source.replaced.run_until_cancelled(read).await,
        }
    }
}

impl fmt::Display for ControlPlaneTransport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(socket, _) => write!(out, "{}", socket.path().display()),
            Self::Servers(servers) => {
                let all: Vec<String> = servers.listed().into_iter().map(|server| server.address).collect();
                write!(out, "{}", all.join(", "))
            }
        }
    }
}
