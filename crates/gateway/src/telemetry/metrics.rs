//! Metrics of the gateway. Owns names and labels; a request only updates atomics, and text is encoded per scrape. Label
//! values are components of the current table or from a closed list.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use antidote::Mutex;
use certificates::CertificateSet;
use model::{Code, id::ComponentId, outcome::Cause};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
    registry::{Registry, Unit},
};
use tokio::sync::watch;

use crate::{
    balance::queue::ComponentState,
    connection::tls::{HandshakeFault, TlsConnection},
    policy::rate_limit::RateLimiter,
    refusal::RefusalReason,
    telemetry::component_metrics::{BUCKETS_S, ComponentStats},
    websocket::{channels::Sockets, tunnel_counts::TunnelEnd},
};

/// Error codes of responses that the gateway makes itself.
const REFUSAL_CODES: [Code; 21] = [
    Code::E0308,
    Code::E0311,
    Code::E0315,
    Code::E0501,
    Code::E0502,
    Code::E0503,
    Code::E0504,
    Code::E0505,
    Code::E0506,
    Code::E0507,
    Code::E0508,
    Code::E0509,
    Code::E0510,
    Code::E0511,
    Code::E0512,
    Code::E0514,
    Code::E0515,
    Code::E0517,
    Code::E0518,
    Code::E0519,
    Code::E0520,
];

/// TLS versions, each with full and resumed handshakes.
const HANDSHAKES: [(&str, bool); 4] = [("TLSv1.2", false), ("TLSv1.2", true), ("TLSv1.3", false), ("TLSv1.3", true)];

/// All counters since the start. They are read one after another, not atomically.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GatewayStats {
    /// Ordered by id.
    pub components: Vec<ComponentStats>,
    /// Connections accepted.
    pub connections: u64,
    /// Connections open now.
    pub connections_open: u64,
}

/// The metrics of the gateway. Clones share their counters.
#[derive(Clone, Default)]
pub struct Metrics {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    components: Mutex<BTreeMap<ComponentId, Arc<ComponentState>>>,
    refused: [AtomicU64; REFUSAL_CODES.len()],
    connections: [AtomicU64; ListenerKind::LABELS.len()],
    connections_open: [AtomicU64; ListenerKind::LABELS.len()],
    handshakes: [AtomicU64; HANDSHAKES.len()],
    handshake_faults: [AtomicU64; HandshakeFault::ALL.len()],
    certificates: OnceLock<watch::Receiver<Arc<CertificateSet>>>,
    ejections: AtomicU64,
    rates: Arc<RateLimiter>,
    sockets: Arc<Sockets>,
}

impl Metrics {
    /// Creates the metrics and registers them as `gateway_…`.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// The counters of all components, ordered by id, and of connections.
    pub fn stats(&self) -> GatewayStats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        GatewayStats {
            components: self
                .inner
                .components
                .lock()
                .values()
                .map(|component| component.metrics.stats(&component.id, component.waiting()))
                .collect(),
            connections: self.inner.connections.iter().map(load).sum(),
            connections_open: self.inner.connections_open.iter().map(load).sum(),
        }
    }

    /// A new component, which is exported until it is removed.
    pub(crate) fn add_component(&self, id: &ComponentId) -> Arc<ComponentState> {
        let component = Arc::new(ComponentState::new(id.clone()));
        self.inner.components.lock().insert(id.clone(), component.clone());
        component
    }

    pub(crate) fn remove_component(&self, id: &ComponentId) {
        self.inner.components.lock().remove(id);
    }

    /// Counts a response that the gateway made itself.
    pub(crate) fn count_refusal(&self, code: Code) {
        if let Some(at) = REFUSAL_CODES.iter().position(|known| *known == code) {
            self.inner.refused[at].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The buckets of rate limits, whose number is exported.
    pub(crate) fn rates(&self) -> &Arc<RateLimiter> {
        &self.inner.rates
    }

    /// The WebSockets, which count for themselves.
    pub(crate) fn sockets(&self) -> &Arc<Sockets> {
        &self.inner.sockets
    }

    pub(crate) fn count_ejection(&self) {
        self.inner.ejections.fetch_add(1, Ordering::Relaxed);
    }

    /// Exports the expiry of these certificates.
    pub(crate) fn watch_certificates(&self, certificates: watch::Receiver<Arc<CertificateSet>>) {
        // A second gateway with the same metrics has the same certificates.
        let _ = self.inner.certificates.set(certificates);
    }

    /// Counts a connection as open until the returned value is dropped.
    pub(crate) fn connection_opened(&self, kind: ListenerKind) -> OpenConnection {
        self.inner.connections[kind as usize].fetch_add(1, Ordering::Relaxed);
        self.inner.connections_open[kind as usize].fetch_add(1, Ordering::Relaxed);
        OpenConnection { inner: self.inner.clone(), kind }
    }

    pub(crate) fn count_handshake<T>(&self, outcome: &Result<TlsConnection<T>, HandshakeFault>) {
        let counter = match outcome {
            Ok(secured) => HANDSHAKES
                .iter()
                .position(|(version, resumed)| *version == secured.version && *resumed == secured.resumed)
                .map(|at| &self.inner.handshakes[at]),
            Err(fault) => HandshakeFault::ALL.iter().position(|known| known == fault).map(|at| &self.inner.handshake_faults[at]),
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Metrics").finish_non_exhaustive()
    }
}

/// A connection that counts as open.
pub(crate) struct OpenConnection {
    inner: Arc<Inner>,
    kind: ListenerKind,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.inner.connections_open[self.kind as usize].fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    Http,
    Https,
}

impl ListenerKind {
    /// In the order of the variants.
    const LABELS: [&'static str; 2] = ["http", "https"];
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Idle components would add megabytes to each scrape.
        let is_used = |component: &&Arc<ComponentState>| component.waiting() > 0 || component.metrics.is_used();
        let components: Vec<_> = self.inner.components.lock().values().filter(is_used).cloned().collect();
        encode_by_code(&components, &mut encoder)?;
        encode_failed(&components, &mut encoder)?;
        encode_durations(&components, &mut encoder)?;
        encode_refused(&components, &mut encoder)?;
        encode_waits(&components, &mut encoder)?;
        let mut each = |name, help, unit: Option<&Unit>, kind: MetricType, value: &dyn Fn(&ComponentState) -> u64| {
            let mut metric = encoder.encode_descriptor(name, help, unit, kind)?;
            for component in components.iter() {
                let labels = labels_of(component);
                let mut series = metric.encode_family(&labels)?;
                match kind {
                    MetricType::Gauge => series.encode_gauge(&i64::try_from(value(component)).unwrap_or(i64::MAX))?,
                    _ => series.encode_counter::<NoLabelSet, _, f64>(&value(component), None)?,
                }
            }
            fmt::Result::Ok(())
        };
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let bytes = Some(&Unit::Bytes);
        let counter = MetricType::Counter;
        let gauge = MetricType::Gauge;
        each("gateway_request", "Bytes of request bodies", bytes, counter, &|component| load(&component.metrics.bytes_in))?;
        each("gateway_response", "Bytes of response bodies", bytes, counter, &|component| load(&component.metrics.bytes_out))?;
        each("gateway_requests_held", "Requests that were queued", None, counter, &|component| load(&component.metrics.held))?;
        each("gateway_requests_in_flight", "Requests in flight at instances", None, gauge, &|component| {
            load(&component.metrics.in_flight)
        })?;
        let forwarded = |component: &ComponentState| load(&component.metrics.forwarded);
        each("gateway_requests_forwarded", "Requests sent to another node", None, counter, &forwarded)?;
        let left_region = |component: &ComponentState| load(&component.metrics.left_region);
        each("gateway_requests_left_region", "Requests sent to a node in another region", None, counter, &left_region)?;
        let help = "Requests retried because another node refused them or failed";
        each("gateway_requests_sent_again", help, None, counter, &|component| load(&component.metrics.sent_again))?;
        let help = "Requests that went to the old revision, because the new revision failed them or was too slow";
        each("gateway_release_fallbacks", help, None, counter, &|component| load(&component.metrics.fallbacks))?;
        each("gateway_queue_depth", "Requests in the queue", None, gauge, &|component| component.waiting() as u64)?;
        self.encode_gateway(&mut encoder)
    }
}

impl Metrics {
    fn encode_gateway(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut refused = encoder.encode_descriptor("gateway_refused", "Error responses of the gateway", None, MetricType::Counter)?;
        for (code, counter) in REFUSAL_CODES.iter().zip(&self.inner.refused) {
            let labels = [("reason", code.as_str())];
            refused.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&counter.load(Ordering::Relaxed), None)?;
        }
        let by_listener =
            |counters: &[AtomicU64; ListenerKind::LABELS.len()]| counters.each_ref().map(|counter| counter.load(Ordering::Relaxed));
        let mut opened = encoder.encode_descriptor("gateway_connections", "Connections accepted", None, MetricType::Counter)?;
        for (listener, count) in ListenerKind::LABELS.iter().zip(by_listener(&self.inner.connections)) {
            opened.encode_family(&[("listener", *listener)])?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        let mut open = encoder.encode_descriptor("gateway_connections_open", "Connections open", None, MetricType::Gauge)?;
        for (listener, count) in ListenerKind::LABELS.iter().zip(by_listener(&self.inner.connections_open)) {
            open.encode_family(&[("listener", *listener)])?.encode_gauge(&i64::try_from(count).unwrap_or(i64::MAX))?;
        }
        let help = "Ejections of nodes after consecutive failures";
        let mut ejections = encoder.encode_descriptor("gateway_ejections", help, None, MetricType::Counter)?;
        ejections.encode_counter::<NoLabelSet, _, f64>(&self.inner.ejections.load(Ordering::Relaxed), None)?;
        let help = "Clients whose rate limits the gateway tracks";
        encoder
            .encode_descriptor("gateway_rate_limit_clients", help, None, MetricType::Gauge)?
            .encode_gauge(&(self.inner.rates.usage().0 as i64))?;
        self.encode_sockets(encoder)?;
        self.encode_tunnels(encoder)?;
        match self.inner.certificates.get() {
            Some(certificates) => self.encode_tls(&certificates.borrow().clone(), encoder),
            None => Ok(()),
        }
    }

    fn encode_sockets(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (sockets, counts) = (&self.inner.sockets, &self.inner.sockets.counts);
        encoder
            .encode_descriptor("gateway_websockets_open", "WebSockets open", None, MetricType::Gauge)?
            .encode_gauge(&(sockets.count() as i64))?;
        let mut messages = encoder.encode_descriptor("gateway_websocket_messages", "Messages on WebSockets", None, MetricType::Counter)?;
        for (direction, counter) in [("in", &counts.received), ("out", &counts.sent)] {
            messages
                .encode_family(&[("direction", direction)])?
                .encode_counter::<NoLabelSet, _, f64>(&counter.load(Ordering::Relaxed), None)?;
        }
        let help = "Broadcasts that have reached this node";
        let mut broadcasts = encoder.encode_descriptor("gateway_websocket_broadcasts", help, None, MetricType::Counter)?;
        broadcasts.encode_counter::<NoLabelSet, _, f64>(&counts.broadcasts.load(Ordering::Relaxed), None)?;
        let help = "WebSockets that have ended, by close code; 3000 stands for all application-defined codes";
        let mut closed = encoder.encode_descriptor("gateway_websockets_closed", help, None, MetricType::Counter)?;
        for (code, count) in counts.closed.lock().clone() {
            closed.encode_family(&[("code", code.to_string())])?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        Ok(())
    }

    fn encode_tunnels(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let tunnels = &self.inner.sockets.tunnels;
        encoder
            .encode_descriptor("gateway_tunnels_open", "WebSockets to upstreams that this node relays", None, MetricType::Gauge)?
            .encode_gauge(&(tunnels.open() as i64))?;
        let mut bytes = encoder.encode_descriptor("gateway_tunnel_bytes", "Bytes relayed in tunnels", None, MetricType::Counter)?;
        for (direction, counter) in [("in", &tunnels.bytes_in), ("out", &tunnels.bytes_out)] {
            bytes
                .encode_family(&[("direction", direction)])?
                .encode_counter::<NoLabelSet, _, f64>(&counter.load(Ordering::Relaxed), None)?;
        }
        let mut closed = encoder.encode_descriptor("gateway_tunnels_closed", "Tunnels that have ended", None, MetricType::Counter)?;
        for end in TunnelEnd::ALL {
            let count = tunnels.closed[end as usize].load(Ordering::Relaxed);
            closed.encode_family(&[("reason", end.label())])?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        Ok(())
    }

    fn encode_tls(&self, certificates: &CertificateSet, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut done = encoder.encode_descriptor("gateway_tls_handshakes", "TLS handshakes completed", None, MetricType::Counter)?;
        for ((version, resumed), counter) in HANDSHAKES.iter().zip(&self.inner.handshakes) {
            let labels = [("version", *version), ("resumed", if *resumed { "true" } else { "false" })];
            done.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&counter.load(Ordering::Relaxed), None)?;
        }
        let help = "Failed TLS handshakes";
        let mut failed = encoder.encode_descriptor("gateway_tls_handshake_failures", help, None, MetricType::Counter)?;
        for (fault, counter) in HandshakeFault::ALL.iter().zip(&self.inner.handshake_faults) {
            let labels = [("reason", fault.label())];
            failed.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&counter.load(Ordering::Relaxed), None)?;
        }
        let help = "When each certificate in use expires, in seconds since 1970";
        let mut expiry = encoder.encode_descriptor("gateway_certificate_expiry", help, Some(&Unit::Seconds), MetricType::Gauge)?;
        for certificate in certificates.certificates().iter().chain(certificates.route_certificates()) {
            expiry.encode_family(&[("name", certificate.name())])?.encode_gauge(&certificate.info().not_after)?;
        }
        let help = "When each certificate in use is due for renewal, in seconds since 1970";
        let mut renewal = encoder.encode_descriptor("gateway_certificate_renew_by", help, Some(&Unit::Seconds), MetricType::Gauge)?;
        for certificate in certificates.certificates().iter().chain(certificates.route_certificates()) {
            renewal.encode_family(&[("name", certificate.name())])?.encode_gauge(&certificate.info().renew_by())?;
        }
        let mut count = encoder.encode_descriptor("gateway_certificates", "Certificates in use, by source", None, MetricType::Gauge)?;
        for (from, number) in [("directory", certificates.certificates().len()), ("secret", certificates.route_certificates().count())] {
            count.encode_family(&[("from", from)])?.encode_gauge(&i64::try_from(number).unwrap_or(i64::MAX))?;
        }
        let help = "Certificates that cannot be loaded; the last valid certificate with the same name stays in use";
        let mut broken = encoder.encode_descriptor("gateway_certificate_broken", help, None, MetricType::Gauge)?;
        for name in certificates.broken() {
            broken.encode_family(&[("name", name.as_str())])?.encode_gauge(&1_i64)?;
        }
        Ok(())
    }
}

/// The labels of a component, the same three in all of its series.
fn labels_of(component: &ComponentState) -> [(&'static str, &str); 3] {
    let ComponentId { app, component } = &component.id;
    [("namespace", app.namespace.as_str()), ("app", app.name.as_str()), ("component", component.as_str())]
}

fn encode_by_code(components: &[Arc<ComponentState>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Requests by component and status code";
    let mut metric = encoder.encode_descriptor("gateway_requests", help, None, MetricType::Counter)?;
    for component in components {
        for (code, count) in component.metrics.by_code() {
            let [namespace, app, name] = labels_of(component);
            let labels = [namespace, app, name, ("code", code.as_str())];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
    }
    Ok(())
}

fn encode_failed(components: &[Arc<ComponentState>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut metric = encoder.encode_descriptor("gateway_requests_failed", "Failed requests, by cause", None, MetricType::Counter)?;
    for component in components {
        for cause in Cause::ALL.into_iter().filter(|cause| component.metrics.failed(*cause) > 0) {
            let [namespace, app, name] = labels_of(component);
            let labels = [namespace, app, name, ("cause", cause.as_str())];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&component.metrics.failed(cause), None)?;
        }
    }
    Ok(())
}

fn encode_refused(components: &[Arc<ComponentState>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Requests that the component did not answer, by reason";
    let mut metric = encoder.encode_descriptor("gateway_requests_refused", help, None, MetricType::Counter)?;
    for component in components {
        for reason in RefusalReason::ALL.into_iter().filter(|reason| component.metrics.refused(*reason) > 0) {
            let [namespace, app, name] = labels_of(component);
            let labels = [namespace, app, name, ("reason", reason.label())];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&component.metrics.refused(reason), None)?;
        }
    }
    Ok(())
}

fn encode_waits(components: &[Arc<ComponentState>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Total time of requests in the queue";
    let mut metric = encoder.encode_descriptor("gateway_requests_held", help, Some(&Unit::Seconds), MetricType::Counter)?;
    for component in components {
        let seconds = component.metrics.held_us.load(Ordering::Relaxed) as f64 / 1e6;
        metric.encode_family(&labels_of(component))?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
    }
    Ok(())
}

fn encode_durations(components: &[Arc<ComponentState>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Time from the end of the request head to the end of the response body";
    let mut metric = encoder.encode_descriptor("gateway_request_duration", help, Some(&Unit::Seconds), MetricType::Histogram)?;
    for component in components {
        let counts = component.metrics.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed));
        let buckets: Vec<_> = BUCKETS_S.into_iter().zip(counts).collect();
        let sum = component.metrics.duration_us.load(Ordering::Relaxed) as f64 / 1e6;
        metric.encode_family(&labels_of(component))?.encode_histogram::<NoLabelSet>(sum, counts.iter().sum(), &buckets, None)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
