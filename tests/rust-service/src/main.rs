//! A service that uses the usual crates as their manuals do. Each route exercises one of them.

mod clients;
mod grpc;

use std::{env, net::SocketAddr, time::Duration};

use anyhow::Result;
use axum::{
    Router,
    extract::ws::{WebSocket, WebSocketUpgrade},
    http::StatusCode,
    routing::get,
};
use tokio::signal::{
    self,
    unix::{SignalKind, signal},
};
use tower_http::{services::ServeDir, timeout::TimeoutLayer, trace::TraceLayer};

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    let address = SocketAddr::from(([0, 0, 0, 0], env::var("PORT")?.parse()?));
    match env::args().nth(1).as_deref() {
        Some("grpc") => serve_grpc(address).await?,
        Some("abrupt") => axum::serve(tokio::net::TcpListener::bind(address).await?, router()?).await?,
        _ => {
            let interrupted = async { signal::ctrl_c().await.expect("the handler is installed") };
            axum::serve(tokio::net::TcpListener::bind(address).await?, router()?).with_graceful_shutdown(interrupted).await?;
        }
    }
    tokio::time::sleep(Duration::from_millis(10)).await;
    tracing::info!("shut down cleanly");
    Ok(())
}

fn router() -> Result<Router> {
    Ok(clients::router()?
        .route("/", get(|| async { "hello" }))
        .route("/blocking", get(blocking))
        .route("/echo", get(|upgrade: WebSocketUpgrade| async { upgrade.on_upgrade(echo) }))
        .nest_service("/static", ServeDir::new("static"))
        .nest_service("/project", ServeDir::new(concat!(env!("CARGO_MANIFEST_DIR"), "/static")))
        .route("/inherited", get(|| async { listenfd::ListenFd::from_env().len().to_string() }))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_secs(20)))
        .layer(TraceLayer::new_for_http()))
}

/// The blocking task needs a value that is sent after it was spawned.
async fn blocking() -> String {
    let (sender, receiver) = tokio::sync::oneshot::channel::<u32>();
    let task = tokio::task::spawn_blocking(|| receiver.blocking_recv());
    let _ = sender.send(tokio::task::block_in_place(|| 42));
    format!("{:?}", task.await)
}

async fn echo(mut socket: WebSocket) {
    while let Some(Ok(message)) = socket.recv().await {
        let _ = socket.send(message).await;
    }
}

async fn serve_grpc(address: SocketAddr) -> Result<()> {
    let (_reporter, health) = tonic_health::server::health_reporter();
    let mut terminate = signal(SignalKind::terminate())?;
    let terminated = async { terminate.recv().await.unwrap_or_default() };
    let routes = tonic::service::Routes::from(grpc::service()).add_service(health);
    Ok(tonic::transport::Server::builder().add_routes(routes).serve_with_shutdown(address, terminated).await?)
}
