//! The task that connects a channel: one attempt for all waiting requests, with exponential backoff.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use arc_swap::ArcSwapOption;
use hyper::{
    client::conn::http2::{self, SendRequest},
    rt::Executor as _,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::backoff::Backoff;
use tokio::{
    io::AsyncBufReadExt,
    sync::{mpsc, oneshot},
    time::{Instant, Interval, MissedTickBehavior, sleep_until, timeout},
};

use super::{
    config::{ChannelConfig, FlowControl},
    connection_task::ConnectionTask,
    request_body::Body,
};
use crate::{
    dial::DialError,
    limits::{RECONNECT_BACKOFF_MAX, RECONNECT_BACKOFF_MIN, RESPONSE_HEAD_BYTES_MAX},
    tls::{self, Protocol, Stream},
};

/// A request that waits for a connection.
pub(super) type ConnectionRequest = oneshot::Sender<Result<SendRequest<Body>, Arc<DialError>>>;

/// The open connection, shared with the channel.
#[derive(Default)]
pub(super) struct ActiveConnection {
    pub(super) connection: ArcSwapOption<SendRequest<Body>>,
    /// A request arrived since the last idle check.
    pub(super) is_used: AtomicBool,
}

impl ActiveConnection {
    pub(super) fn get(&self) -> Option<SendRequest<Body>> {
        self.connection.load().as_deref().filter(|open| !open.is_closed()).cloned()
    }
}

/// Runs until the channel is dropped.
pub(super) async fn run_connector(config: ChannelConfig, active: Arc<ActiveConnection>, mut requests: mpsc::Receiver<ConnectionRequest>) {
    let mut backoff = Backoff::new(RECONNECT_BACKOFF_MIN, RECONNECT_BACKOFF_MAX);
    let mut next_attempt = Instant::now();
    let mut idle_check = config.idle_max.map(|length| {
        let mut idle_check = tokio::time::interval(length);
        idle_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        idle_check
    });
    loop {
        let request = tokio::select! {
            () = next_tick(&mut idle_check) => {
                if !active.is_used.swap(false, Ordering::Relaxed) {
                    // The connection closes after its last request and response.
                    active.connection.store(None);
                }
                continue;
            }
            request = requests.recv() => request,
        };
        let Some(request) = request else { return };
        if let Some(connection) = active.get() {
            // The request may be canceled.
            let _ = request.send(Ok(connection));
            continue;
        }
        sleep_until(next_attempt).await;
        if request.is_closed() {
            continue;
        }
        next_attempt = Instant::now() + backoff.next_delay();
        match connect(&config).await {
            Ok(connection) => {
                backoff.reset();
                active.connection.store(Some(Arc::new(connection.clone())));
                let _ = request.send(Ok(connection));
            }
            Err(error) => {
                let error = Arc::new(error);
                tracing::debug!(to = config.to, error = &*error as &dyn std::error::Error, "cannot connect");
                let _ = request.send(Err(error.clone()));
                // Requests that arrived during the attempt share its result.
                while let Ok(request) = requests.try_recv() {
                    let _ = request.send(Err(error.clone()));
                }
            }
        }
    }
}

async fn next_tick(idle_check: &mut Option<Interval>) {
    match idle_check {
        Some(idle_check) => drop(idle_check.tick().await),
        None => std::future::pending().await,
    }
}

/// The connection ends when its senders are dropped, after its last response.
async fn connect(config: &ChannelConfig) -> Result<SendRequest<Body>, DialError> {
    let within = config.dialer.connect_max;
    let late = |_| DialError::Timeout { to: config.to.clone(), within };
    let stream = timeout(within, dial(config)).await.map_err(late)??;
    let task = ConnectionTask::spawn();
    let mut builder = http2::Builder::new(task.clone());
    builder.timer(TokioTimer::new()).keep_alive_interval(config.ping_every).keep_alive_timeout(config.ping_max);
    builder.keep_alive_while_idle(config.ping_while_idle).max_header_list_size(RESPONSE_HEAD_BYTES_MAX);
    if let Some(FlowControl { stream_window, connection_window, frame_max }) = config.flow_control {
        builder.initial_stream_window_size(stream_window).initial_connection_window_size(connection_window).max_frame_size(frame_max);
    }
    let left = |error| DialError::Disconnected { to: config.to.clone(), source: std::io::Error::other(error) };
    let (sender, connection) = builder.handshake::<_, Body>(TokioIo::new(stream)).await.map_err(left)?;
    let to = config.to.clone();
    task.execute(async move {
        if let Err(error) = connection.await {
            tracing::debug!(to, error = &error as &dyn std::error::Error, "a connection ended with an error");
        }
    });
    Ok(sender)
}

/// Connects and waits for the first bytes: with TLS 1.3 the handshake ends before the server has verified our
/// certificate.
async fn dial(config: &ChannelConfig) -> Result<Stream, DialError> {
    let (mut stream, _) = config.dialer.dial(&config.to, config.expected, Protocol::Http2).await?;
    let to = config.to.clone();
    match stream.fill_buf().await {
        Ok([]) => Err(DialError::Disconnected { to, source: std::io::ErrorKind::UnexpectedEof.into() }),
        Ok(_) => Ok(stream),
        Err(source) => Err(match tls::alert_in(&source) {
            Some(alert) => DialError::RejectedByPeer { to, alert },
            None => DialError::Disconnected { to, source },
        }),
    }
}
