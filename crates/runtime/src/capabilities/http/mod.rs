//! `wasi:http`: incoming requests, and outgoing requests within the egress rules. Logs denied requests with a suggested
//! rule.

mod bodies;
mod body_outcome;
mod call_spans;
mod caller_trace;
mod client;
pub(crate) mod cluster;
pub(super) mod connector;
mod data_links;
pub(super) mod destination;
mod errors;
pub(crate) mod http_context;
mod leniency;
mod link_server;
pub(super) mod linker;
mod links;
mod next;
mod outgoing_call;
mod progress_hooks;
pub(super) mod resolver;
pub(super) mod response_progress;
mod sandbox_egress;
pub(crate) mod spin;
pub(crate) mod stream;
pub(crate) mod target_connector;

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use futures_util::future::Either;
use http::{HeaderName, Method, Request, Response};
use http_body_util::BodyExt as _;
use model::{
    egress::{Egress, Verdict},
    id::{AppId, ComponentId, Name, RevisionNumber},
    links::LINK_DOMAIN,
};
use wasmtime::component::ResourceTable;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks};

use self::{
    bodies::RequestBody,
    client::{EgressClient, EgressFailure},
    connector::Connector,
    data_links::{DataLink, OWN_APP_LINK},
    destination::{Destination, EgressDenial},
    http_context::is_local_address,
    links::LinkTable,
    sandbox_egress::SandboxEgress,
};
use super::{
    capability::Capability,
    host_context::HostContext,
    retained_memory::{QueuedBytes, QueuedRequests},
};
use crate::{
    component_metrics::ComponentMetrics,
    error::OpenError,
    limits,
    links::LinkCall,
    logs::SandboxLog,
    passage::Passage,
    program_config::ProgramConfig,
    request::{Trace, TraceLookup},
    volumes::gated_body::GatedBody,
};

pub(super) struct Http;

/// The egress rules, links and client of a program.
pub(super) struct EgressGrant {
    client: EgressClient,
    links: LinkTable,
    has_next: bool,
    /// The link for each route of a Spin app.
    self_routes: BTreeMap<String, Name>,
    caller: (AppId, RevisionNumber),
    data_links: BTreeMap<Name, DataLink>,
    metrics: Arc<ComponentMetrics>,
    gate: Option<volume::Volume>,
}

impl EgressGrant {
    /// The limit of open connections of the component on this node.
    pub(crate) fn connections_max(&self) -> usize {
        self.client.connections_max
    }

    pub(super) fn connector(&self) -> &Connector {
        self.client.connector()
    }

    pub(super) fn rules(&self) -> &Egress {
        self.client.egress()
    }

    pub(super) fn count_call(&self) {
        self.metrics.count(&self.metrics.egress_calls);
    }

    pub(super) fn count_denial(&self) {
        self.metrics.count(&self.metrics.egress_denials);
    }

    /// How to reach `destination` over a link, if it looks like one.
    fn suggest_link(&self, caller: &ComponentId, destination: &Destination) -> Option<String> {
        let of_component = || self.links.suggestion(caller, destination, |component| self.client.has_instances(component));
        links::data_link_suggestion(self.data_links.keys(), destination).or_else(of_component)
    }

    /// The same for a name that a socket client looks up.
    pub(super) fn link_advice(&self, caller: &ComponentId, host: &str) -> Option<String> {
        let destination = Destination { scheme: model::egress::Scheme::Http, host: host.to_owned(), port: 80 };
        let advice = self.suggest_link(caller, &destination).filter(|_| host.ends_with(LINK_DOMAIN))?;
        Some(format!("if it is a server, add a rule \"tcp://{host}:PORT\" to `egress.allow`; {advice}"))
    }

    /// What answers requests to `destination` in this process.
    fn data_link(&self, destination: &Destination, component: &ComponentId) -> Option<DataLink> {
        let name = links::plain_link_name(destination).filter(|_| self.links.find(destination).is_none())?;
        // A link or a rule of the manifest with this name goes first. A rule for a network or a wildcard does not.
        let has_rule = || self.rules().allow.iter().any(|rule| rule.to_string().split([':', '/']).any(|part| part == destination.host));
        let is_own = || name == OWN_APP_LINK && (!has_rule() || destination.decide(self.rules()) == Verdict::Denied);
        self.data_links.get(name).cloned().or_else(|| is_own().then(|| DataLink::OwnApp(component.clone(), self.client.links())))
    }
}

pub(super) struct HttpState {
    context: WasiHttpCtx,
    outbound: OutboundHttp,
    /// Sends the requests that arrive on sockets to links.
    of_sockets: Option<Arc<Mutex<OutboundHttp>>>,
}

/// Sends allowed requests and rejects the others.
struct OutboundHttp {
    egress: Arc<EgressGrant>,
    log: SandboxLog,
    /// The trace that the next outgoing request belongs to.
    trace: Option<Trace>,
    /// Set when several requests share the sandbox.
    trace_lookup: Option<Arc<dyn TraceLookup>>,
    /// Created by the first request.
    counts: Option<Arc<SandboxEgress>>,
    queued_requests: QueuedRequests,
}

/// Where an allowed request goes.
struct CallTarget {
    destination: Destination,
    link: Option<LinkCall>,
    /// The request that a middleware passes on.
    passage: Option<Arc<Passage>>,
}

impl Capability for Http {
    type Grant = Arc<EgressGrant>;
    type State = HttpState;

    fn grant(config: &ProgramConfig, host_context: &HostContext) -> Result<Arc<EgressGrant>, OpenError> {
        let client = EgressClient::new(Arc::new(config.egress.clone()), config.reuse.as_ref(), Arc::clone(&host_context.http));
        let buckets = config.buckets.iter().map(|(name, bucket)| (name.clone(), DataLink::Bucket(bucket.clone())));
        let queues = config.queues.iter().map(|(name, topics)| (name.clone(), DataLink::Queue(topics.clone())));
        Ok(Arc::new(EgressGrant {
            client,
            caller: (config.component.app.clone(), config.revision),
            links: LinkTable(config.links.clone()),
            has_next: config.has_next,
            self_routes: config.spin.iter().flat_map(|spin| spin.self_routes.clone()).collect(),
            data_links: buckets.chain(queues).collect(),
            metrics: Arc::clone(&config.metrics),
            gate: config.gate(),
        }))
    }

    fn build(grant: &Arc<EgressGrant>, log: &SandboxLog) -> HttpState {
        let mut context = WasiHttpCtx::new();
        context.set_field_size_limit(limits::HEADER_BYTES_MAX);
        let egress = Arc::clone(grant);
        let log = log.clone();
        let outbound =
            OutboundHttp { egress, log, trace: None, trace_lookup: None, counts: None, queued_requests: QueuedRequests::default() };
        HttpState { context, outbound, of_sockets: None }
    }
}

impl HttpState {
    pub(super) fn view<'a>(&'a mut self, table: &'a mut ResourceTable) -> WasiHttpCtxView<'a> {
        WasiHttpCtxView { hooks: &mut self.outbound, table, ctx: &mut self.context }
    }

    /// Sets the trace for outgoing requests without one, and resets the limits.
    pub(super) fn begin_request(&mut self, trace: Option<Trace>) {
        self.of_sockets.iter().for_each(|outbound| outbound.lock().trace.clone_from(&trace));
        self.outbound.trace = trace;
        self.outbound.counts = None;
    }

    /// Bytes of outgoing requests that wait in the queue.
    pub(super) fn queued_bytes(&self) -> usize {
        self.outbound.queued_requests.bytes() + self.of_sockets.as_ref().map_or(0, |outbound| outbound.lock().queued_requests.bytes())
    }

    /// Takes the trace of each outgoing request from `trace_lookup` from now on.
    pub(super) fn set_trace_lookup(&mut self, trace_lookup: Arc<dyn TraceLookup>) {
        self.of_sockets.iter().for_each(|outbound| outbound.lock().trace_lookup = Some(Arc::clone(&trace_lookup)));
        self.outbound.trace_lookup = Some(trace_lookup);
    }
}

pub(super) type OutboundResponse = Box<dyn Future<Output = Result<(Response<WasiBody>, SendCompletion), Error>> + Send>;
pub(super) type SendCompletion = Box<dyn Future<Output = Result<(), Error>> + Send>;

/// A connection runs in its own task, so there is nothing to wait for. This future has no size, and needs no allocation.
fn completed() -> SendCompletion {
    Box::new(futures_util::future::always_ready(|| Ok(())))
}

/// Records whether `call` fails in a way that may be temporary.
fn note_failure(
    log: SandboxLog,
    call: impl Future<Output = Result<(Response<WasiBody>, SendCompletion), Error>> + Send + 'static,
) -> OutboundResponse {
    log.update_start_record(|record| {
        record.has_http_call = true;
        record.unanswered_http_calls += 1;
    });
    Box::new(futures_util::FutureExt::map(call, move |result| {
        if !log.has_start_record() {
            return result;
        }
        let has_failed = match &result {
            Ok((response, _)) => response.status().is_server_error() || matches!(response.status().as_u16(), 408 | 429),
            Err(error) => !matches!(error, Error::HttpRequestDenied),
        };
        log.update_start_record(|record| {
            record.unanswered_http_calls -= 1;
            record.has_failed_http_call |= has_failed;
        });
        let note_cut_body = move |error: Error| {
            log.update_start_record(|record| record.has_failed_http_call = true);
            error
        };
        result.map(|(response, completion)| (response.map(|body| body.map_err(note_cut_body).boxed_unsync()), completion))
    }))
}

impl WasiHttpHooks for OutboundHttp {
    fn send_request(&mut self, request: Request<WasiBody>, options: Option<RequestOptions>, _: SendCompletion) -> OutboundResponse {
        if self.trace.is_none() {
            self.trace = self.trace_lookup.as_ref().and_then(|lookup| lookup.trace_of_call(request.headers()));
        }
        if data_links::is_client_watch(&request) {
            let watched = self.trace.as_ref().and_then(|trace| Some((trace.client_left.clone()?, trace.deadline)));
            return Box::new(data_links::watch_client(watched));
        }
        let Some(volume) = self.egress.gate.clone() else { return self.prepare(request, options) };
        let lost: fn(volume::Loss) -> Error = |loss| Error::InternalError(Some(loss.to_string()));
        // The body is not read ahead, because the memory of a queued request is counted for one chunk.
        let call = self.prepare(request.map(|body| GatedBody::new(body, volume.clone(), 1, lost).boxed_unsync()), options);
        Box::new(async move {
            volume.commit().await.map_err(lost)?;
            Box::into_pin(call).await
        })
    }

    /// The HTTP client sets it; HTTP/2 has no such header.
    fn set_host_header(&mut self) -> bool {
        false
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        limits::BODY_PIECE_BYTES_MAX
    }

    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        limits::BODY_PIECE_BYTES_MAX
    }
}

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

impl OutboundHttp {
    /// Nothing leaves the node before the result is polled.
    fn prepare(&mut self, mut request: Request<WasiBody>, options: Option<RequestOptions>) -> OutboundResponse {
        let egress = Arc::clone(&self.egress);
        if !spin::route_to_self(&egress.self_routes, &mut request) {
            egress.client.drain_in_background(RequestBody::new(request.into_body()));
            let mut response = Response::new(WasiBody::default());
            *response.status_mut() = http::StatusCode::NOT_FOUND;
            return Box::new(async { Ok((response, completed())) });
        }
        let destination = Destination::from_uri(request.uri());
        if let Some(link) = destination.as_ref().and_then(|destination| egress.data_link(destination, self.log.component())) {
            let trace = self.trace.as_ref().filter(|_| !link.is_span_export(&request));
            let span = trace.and_then(|trace| call_spans::join(trace, &mut request, &self.log));
            let queued = self.queued_requests.add(&mut request);
            let permit = Arc::clone(self.counts()).data_permits(self.log.clone());
            return call_spans::until_head(span, note_failure(self.log.clone(), data_links::call(link, request, permit, queued)));
        }
        egress.count_call();
        let refused = match self.check_request(&request, destination) {
            Ok(target) => {
                let span = self.trace.as_ref().and_then(|trace| call_spans::join(trace, &mut request, &self.log));
                if let Some(id) = self.trace.as_ref().and_then(|trace| trace.request_id.as_ref()).filter(|_| target.link.is_some()) {
                    request.headers_mut().entry(X_REQUEST_ID).or_insert_with(|| id.clone());
                }
                target.passage.iter().for_each(|passage| passage.restore(&mut request));
                let waiting = self.queued_requests.add(&mut request);
                let call = send(egress, Arc::clone(self.counts()), self.log.clone(), target, (request, waiting), options);
                return call_spans::until_head(span, note_failure(self.log.clone(), call));
            }
            Err(error) => error,
        };
        egress.client.drain_in_background(RequestBody::new(request.into_body()));
        Box::new(async move { Err(refused) })
    }

    /// Checks everything that is known before name resolution.
    fn check_request(&mut self, request: &Request<WasiBody>, destination: Option<Destination>) -> Result<CallTarget, Error> {
        let destination = destination.ok_or(Error::HttpRequestUriInvalid)?;
        let link = self.egress.links.find(&destination).cloned();
        if link.is_none() && destination.decide(self.egress.client.egress()) == Verdict::Denied {
            let counts = Arc::clone(self.counts());
            let cluster = self.egress.client.cluster().policy_for_port(destination.port);
            record_denial(&self.egress, &counts, &self.log, &destination, &destination.denial_without_rule(&cluster, is_local_address));
            return Err(Error::HttpRequestDenied);
        }
        // Egress rules cannot check the content of a tunnel.
        if request.method() == Method::CONNECT {
            return Err(Error::HttpRequestMethodInvalid);
        }
        let passage = self.passage_of(request, &destination)?;
        // A chain of middleware has no cycle, so it need not count.
        let depth = self.trace.as_ref().map_or(0, |trace| trace.depth).saturating_add(u8::from(passage.is_none()));
        let link = link.map(|to| LinkCall { to, depth, from: self.egress.caller.clone(), is_next: passage.is_some() });
        if let Some(call) = link.as_ref().filter(|call| call.depth > limits::LINK_DEPTH_MAX) {
            let counts = Arc::clone(self.counts());
            counts.denials.log(&self.log, || {
                format!(
                    "the call to {} failed: components have called each other {} times for one request",
                    call.to,
                    limits::LINK_DEPTH_MAX
                )
            });
            return Err(Error::LoopDetected);
        }
        Ok(CallTarget { destination, link, passage })
    }

    fn counts(&mut self) -> &Arc<SandboxEgress> {
        self.counts.get_or_insert_with(|| Arc::new(SandboxEgress::new(self.egress.rules())))
    }
}

async fn send(
    egress: Arc<EgressGrant>,
    counts: Arc<SandboxEgress>,
    log: SandboxLog,
    CallTarget { destination, link, passage }: CallTarget,
    (request, waiting): (Request<WasiBody>, [QueuedBytes; 2]),
    options: Option<RequestOptions>,
) -> Result<(Response<WasiBody>, SendCompletion), Error> {
    let cause = || "the component has reached its limit on this node; run it on more nodes".to_owned();
    let permit = match passage {
        Some(passage) => Either::Left(passage.permit()),
        None => Either::Right(Arc::clone(&counts).permit(log.clone())),
    };
    match egress.client.send((request, link), options, permit, waiting, || counts.report_wait(&log, cause)).await {
        Ok(response) => Ok((response, completed())),
        Err(EgressFailure::Denied(denied)) => {
            record_denial(&egress, &counts, &log, &destination, &denied);
            Err(Error::HttpRequestDenied)
        }
        Err(EgressFailure::Failed(error, words)) => {
            // The guest's own error message rarely contains the destination.
            counts.denials.log(&log, || format!("outbound HTTP to {destination} failed: {}", words.unwrap_or_else(|| error.to_string())));
            Err(error)
        }
    }
}

fn record_denial(egress: &EgressGrant, counts: &SandboxEgress, log: &SandboxLog, destination: &Destination, denied: &EgressDenial) {
    egress.count_denial();
    counts.denials.log(log, || {
        match Some(denied).filter(|denied| **denied == EgressDenial::NoRule).and_then(|_| egress.suggest_link(log.component(), destination))
        {
            Some(advice) => format!("E0313: outbound HTTP to {destination} denied: no rule of `{}` allows it; {advice}", log.component()),
            None => denial_text(log.component(), egress.client.egress(), destination, denied),
        }
    });
}

/// The log line of a denied request: component, destination, and the egress line that allows it. Without the path,
/// which may contain secrets.
pub(super) fn denial_text(component: &ComponentId, egress: &Egress, destination: &Destination, denied: &EgressDenial) -> String {
    let why = match denied {
        EgressDenial::NoRule => format!("no rule of `{component}` allows it"),
        EgressDenial::Address { address, why, .. } => format!("it resolves to {address}, which is {why}"),
        EgressDenial::Blocked { address } => format!("it resolves to {address}, which belongs to the control plane"),
        EgressDenial::PossiblyBlocked { address } => {
            format!("it resolves to {address}, which may belong to the control plane: the name of a server cannot be resolved")
        }
    };
    let what = if destination.scheme == model::egress::Scheme::Tcp { "a connection" } else { "outbound HTTP" };
    let mut rules = destination.suggested_rules(denied);
    if rules.is_empty() {
        let end = if *denied == EgressDenial::NoRule { ", and no rule can allow it: it is not a host" } else { "; no rule can allow it" };
        return format!("E0313: {what} to {destination} denied: {why}{end}");
    }
    rules.extend(egress.allow.iter().cloned());
    let rules: Vec<_> = rules.iter().map(|rule| format!("{:?}", rule.to_string())).collect();
    format!(
        "E0313: {what} to {destination} denied: {why}; in the component, this line allows it:\n  egress: {{allow: [{}]}}",
        rules.join(", ")
    )
}

#[cfg(test)]
mod tests;
