//! Binds the node's gateway, and runs it until the worker stops.

use std::{net::TcpListener, sync::Arc};

use logs::LogStore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{
    limits::WORKER_DRAIN_MAX,
    run_error::RunError,
    settings::Settings,
    telemetry::{access_log::AccessLogWriter, spans::Spans},
};

pub(crate) struct Listeners {
    pub(crate) http: Option<TcpListener>,
    pub(crate) tls: Option<gateway::TlsConfig>,
}

pub(crate) fn bind_gateway<S: gateway::BackendService>(
    listeners: Listeners,
    settings: &Settings,
    memory: &procfs::MemoryGauge,
    service: S,
    logs: Arc<LogStore>,
    (metrics, spans): (gateway::Metrics, Option<Spans>),
) -> Result<(gateway::Gateway<S>, gateway::Handle), RunError> {
    let config = gateway::Config {
        listener: listeners.http,
        tls: listeners.tls,
        backend: service,
        trusted_proxies: parse_networks(&settings.trusted_proxies)?,
        limits: gateway::Limits {
            drain_max: WORKER_DRAIN_MAX,
            ..gateway::Limits::for_memory(memory.total_bytes()).scaled(procfs::size_factor())
        },
        own_spans: settings.otlp.traces.as_ref().map(|traces| gateway::Sampling::millionths(traces.ratio.0)),
        access_log: Arc::new(AccessLogWriter { logs, spans }),
        metrics,
    };
    Ok(config.bind()?)
}

/// Opens the gateway once `open` completes and runs it until `stop`, or until another task ends: the worker then drains
/// and exits, and the supervisor starts a new one.
pub(crate) async fn run_gateway<S: gateway::BackendService>(
    gateway: gateway::Gateway<S>,
    open: impl Future<Output = ()>,
    tasks: &mut JoinSet<()>,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let gateway = async {
        // A stop before the opening leaves nothing to drain.
        let _ = stop.run_until_cancelled(open).await;
        gateway.run(stop.clone().cancelled_owned()).await
    };
    tokio::pin!(gateway);
    tokio::select! {
        _ = &mut gateway => Ok(()),
        ended = tasks.join_next() => {
            let result = if stop.is_cancelled() { Ok(()) } else { Err(RunError::TaskEnded { words: end_reason(ended) }) };
            stop.cancel();
            gateway.await;
            result
        }
    }
}

fn end_reason(ended: Option<Result<(), tokio::task::JoinError>>) -> String {
    match ended {
        Some(Err(error)) => error.to_string(),
        _ => "the task returned".to_owned(),
    }
}

fn parse_networks(texts: &[String]) -> Result<Vec<gateway::Cidr>, RunError> {
    texts.iter().map(|text| text.parse().map_err(|_| RunError::Network { text: text.clone() })).collect()
}
