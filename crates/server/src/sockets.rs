//! Opens the listeners of the control plane and installs their routes.

use std::{io, net::TcpListener, os::unix::net::UnixListener, sync::Arc};

use axum::{
    Router,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use model::{Code, problem::chain};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use transport::ClientAuth;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    credentials::ServerCredentials,
    dashboard,
    error::RunError,
    listener::{
        allowed_hosts::AllowedHosts, deferred_router::DeferredRouter, local::serve, local_client::LocalClient, tls_listener::TlsListener,
    },
    routes,
};

pub(crate) struct Sockets {
    /// The API over TCP: plain HTTP on loopback, TLS elsewhere.
    pub(crate) api: TcpListener,
    /// The API on a Unix socket.
    pub(crate) api_socket: UnixListener,
    /// The node protocol for the local worker.
    pub(crate) control: UnixListener,
    /// The port for other nodes.
    pub(crate) peer: Option<TcpListener>,
    /// The port for Prometheus.
    pub(crate) metrics: Option<TcpListener>,
}

/// The routes of each listener.
#[derive(Debug, Clone)]
pub(crate) struct ListenerRoutes {
    pub(crate) public: DeferredRouter,
    pub(crate) node: DeferredRouter,
    pub(crate) peer: DeferredRouter,
    pub(crate) metrics: DeferredRouter,
}

impl Default for ListenerRoutes {
    fn default() -> Self {
        let router = || DeferredRouter::with_fallback(starting_response);
        Self { public: router(), node: router(), peer: router(), metrics: router() }
    }
}

impl ListenerRoutes {
    /// Serves all listeners until `stop`; the peer port until `gone`, because a stopping leader must learn who leads after it.
    pub(crate) fn serve(
        &self,
        servers: &mut JoinSet<()>,
        sockets: Sockets,
        (hosts, credentials): (&AllowedHosts, &ServerCredentials),
        (stop, gone): (&CancellationToken, &CancellationToken),
    ) -> io::Result<()> {
        let Sockets { api, api_socket, control, peer, metrics } = sockets;
        if api.local_addr()?.ip().is_loopback() {
            servers.spawn(serve((tcp(api)?, LocalClient::loopback), self.public.router(Some(hosts)), stop.clone()));
        } else {
            // A browser would ask its user for a client certificate, and one of another cluster would be rejected.
            servers.spawn(
                TlsListener::api(credentials.acceptor(ClientAuth::Disabled), self.public.router(None)).serve(tcp(api)?, stop.clone()),
            );
        }
        servers.spawn(serve((unix(api_socket)?, LocalClient::socket), self.public.router(None), stop.clone()));
        servers.spawn(serve((unix(control)?, |_: &_| LocalClient::Unchecked), self.node.router(None), stop.clone()));
        if let Some(peer) = peer {
            servers.spawn(
                TlsListener::peer(credentials.acceptor(ClientAuth::Optional), self.peer.router(None)).serve(tcp(peer)?, gone.clone()),
            );
        }
        if let Some(metrics) = metrics {
            servers.spawn(serve((tcp(metrics)?, |_: &_| LocalClient::Unchecked), self.metrics.router(None), stop.clone()));
        }
        Ok(())
    }

    pub(crate) fn install_routes(&self, context: &Arc<ServerContext>) {
        self.public.install(routes::public(context).route("/", dashboard::route()));
        self.node.install(routes::node(context));
        self.metrics.install(routes::metrics(context));
    }

    /// Answers all API requests with the error that prevents the start.
    pub(crate) fn install_start_error(&self, error: &RunError) {
        let refusal = ApiError::new(error.code(), format!("the control plane does not start: {}", chain(error)), error.help());
        self.public.install(Router::new().fallback(move || {
            let refusal = refusal.clone();
            // Clients retry a 503 for half a minute, and a restart would fail in the same way.
            async move { refusal.status(StatusCode::INTERNAL_SERVER_ERROR).into_response() }
        }));
    }

    /// Before the state is loaded, because consensus needs the other members.
    pub(crate) fn install_peer_routes(&self, context: &Arc<ServerContext>) {
        self.peer.install(routes::peer(context));
    }
}

/// The response while the log is replayed.
fn starting_response(path: &str) -> Response {
    let waits_for = "the log to be read";
    match path {
        "/healthz" => "alive\n".into_response(),
        "/readyz" => {
            let view = serde_json::json!({"ready": false, "waitsFor": [waits_for], "uptime": 0});
            (StatusCode::SERVICE_UNAVAILABLE, axum::Json(view)).into_response()
        }
        _ => {
            // The same code as without a leader: nothing was done, so the client may retry here or on another server.
            let message = format!("the control plane is starting: it waits for {waits_for}");
            ApiError::new(Code::E0422, message, "try again in a moment").into_response()
        }
    }
}

fn tcp(listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

fn unix(listener: UnixListener) -> io::Result<tokio::net::UnixListener> {
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}
