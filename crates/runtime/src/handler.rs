//! Calls the HTTP handler of a component in either version of `wasi:http`: converts the request for the guest and
//! returns its response. For a Job, and with `listen`, the handler is `wasi:cli/run`.

use std::{
    convert::Infallible,
    error::Error,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::uri::{Authority, PathAndQuery};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty};
use tokio::sync::oneshot;
use wasmtime::{
    Engine, Store,
    component::{Accessor, Instance, InstancePre, Resource, TaskGroupId, TypedFuncCallConcurrent},
};
use wasmtime_wasi::{p2::bindings as cli02, p3::bindings as cli03};
use wasmtime_wasi_http::{
    Error as HttpError, FieldMap, WasiBody,
    p2::{
        bindings::{Proxy, ProxyPre, http::types},
        types::{HostIncomingRequest, HostResponseOutparam},
    },
    p3::{
        self,
        bindings::{Service, ServicePre, http::types::ErrorCode},
    },
};

use crate::{
    capabilities::host_state::HostState,
    error::{OpenError, SandboxError},
    memory_limit::Unused,
    meter::CpuMeter,
    program_config::ProgramConfig,
    request::{Scheme, Started},
    volumes::turn::unless_interrupted,
};

/// The handler of a linked component.
pub(crate) enum Handler {
    /// `wasi:http/incoming-handler@0.2`.
    Wasi02(ProxyPre<HostState>),
    /// `wasi:http/handler@0.3`.
    Wasi03(ServicePre<HostState>),
    /// `wasi:cli/run@0.2`.
    Command02(cli02::CommandPre<HostState>),
    /// `wasi:cli/run@0.3`.
    Command03(cli03::CommandPre<HostState>),
}

/// The handler of an instantiated component.
pub(crate) enum HandlerInstance {
    /// `wasi:http/incoming-handler@0.2`.
    Wasi02(Proxy),
    /// `wasi:http/handler@0.3`.
    Wasi03(Service),
    /// `wasi:cli/run@0.2`.
    Command02(cli02::Command),
    /// `wasi:cli/run@0.3`.
    Command03(cli03::Command),
}

/// The guest's response or error.
pub(crate) type GuestResponse = Result<http::Response<WasiBody>, HttpError>;

/// A request in the resource table of a sandbox, and the channel for its response.
pub(crate) enum IncomingRequest {
    Wasi02 { request: Resource<HostIncomingRequest>, outparam: Resource<HostResponseOutparam> },
    Wasi03 { request: Resource<p3::Request>, answer: oneshot::Sender<GuestResponse> },
}

impl Handler {
    /// Finds the handler that `linked` exports.
    ///
    /// # Errors
    /// It exports none.
    pub(crate) fn from_linked(linked: &InstancePre<HostState>, config: &ProgramConfig) -> Result<Self, OpenError> {
        if config.listen.is_some() && linked.component().get_export_index(None, inspect::listen::STREAMS_MARKER).is_none() {
            let command = cli02::CommandPre::new(linked.clone()).map(Self::Command02);
            return command.map_err(|error| OpenError::NotCommand { reason: format!("{error:#}") });
        }
        if config.is_task {
            return Self::command(linked.clone()).map_err(|error| OpenError::NotCommand { reason: format!("{error:#}") });
        }
        Self::http(linked.clone()).map_err(|error| match Self::command(linked.clone()) {
            Ok(_) => OpenError::Handler { reason: "it is a program (`wasi:cli/run`); use `listen` or `kind: Job`".to_owned() },
            Err(_) => OpenError::Handler { reason: format!("{error:#}") },
        })
    }

    pub(crate) fn command(linked: InstancePre<HostState>) -> wasmtime::Result<Self> {
        match cli03::CommandPre::new(linked.clone()) {
            Ok(command) => Ok(Self::Command03(command)),
            Err(_) => cli02::CommandPre::new(linked).map(Self::Command02),
        }
    }

    pub(crate) fn http(linked: InstancePre<HostState>) -> wasmtime::Result<Self> {
        match ServicePre::new(linked.clone()) {
            Ok(service) => Ok(Self::Wasi03(service)),
            Err(_) => ProxyPre::new(linked).map(Self::Wasi02),
        }
    }

    /// Whether the response body of a failed guest ends without an error.
    pub(crate) fn hides_body_errors(&self) -> bool {
        !matches!(self, Self::Wasi02(_) | Self::Command02(_))
    }

    pub(crate) fn engine(&self) -> &Engine {
        match self {
            Self::Wasi02(handler) => handler.engine(),
            Self::Wasi03(handler) => handler.engine(),
            Self::Command02(command) => command.engine(),
            Self::Command03(command) => command.engine(),
        }
    }

    pub(crate) async fn instantiate(&self, store: &mut Store<HostState>) -> wasmtime::Result<HandlerInstance> {
        match self {
            Self::Wasi02(handler) => handler.instantiate_async(store).await.map(HandlerInstance::Wasi02),
            Self::Wasi03(handler) => handler.instantiate_async(store).await.map(HandlerInstance::Wasi03),
            // Boxed, so that the future of a request does not grow.
            Self::Command02(command) => Box::pin(command.instantiate_async(store)).await.map(HandlerInstance::Command02),
            Self::Command03(command) => Box::pin(command.instantiate_async(store)).await.map(HandlerInstance::Command03),
        }
    }

    /// Inserts a request into a sandbox with this handler, without running the guest. `meter` counts the body.
    ///
    /// # Errors
    /// The request is invalid.
    pub(crate) fn insert_request<B>(
        &self,
        host: &mut HostState,
        request: http::Request<B>,
        scheme: Scheme,
        answer: oneshot::Sender<GuestResponse>,
        meter: &Arc<CpuMeter>,
    ) -> Result<IncomingRequest, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        // Most requests have no body; this saves an allocation.
        if request.body().is_end_stream() {
            return self.insert_typed_request(
                host,
                request.map(|_| Empty::new().map_err(|never: Infallible| match never {})),
                scheme,
                answer,
            );
        }
        let request = request.map(|body| metered(body, meter).map_err(|error| HttpError::InternalError(Some(error.into().to_string()))));
        self.insert_typed_request(host, request, scheme, answer)
    }

    fn insert_typed_request<B>(
        &self,
        host: &mut HostState,
        request: http::Request<B>,
        scheme: Scheme,
        answer: oneshot::Sender<GuestResponse>,
    ) -> Result<IncomingRequest, SandboxError>
    where
        B: Body<Data = Bytes, Error = HttpError> + Send + 'static,
    {
        let taken = match self {
            Self::Wasi02(_) => insert_request_02(host, request, scheme, answer),
            Self::Wasi03(_) => insert_request_03(host, request, scheme).map(|request| IncomingRequest::Wasi03 { request, answer }),
            Self::Command02(_) | Self::Command03(_) => Err(wasmtime::format_err!("it belongs to a Job, which answers no requests")),
        };
        taken.map_err(|error| bad_request(&error))
    }
}

impl HandlerInstance {
    /// The HTTP handler of `instance`.
    pub(crate) fn http(store: &mut Store<HostState>, instance: &Instance) -> wasmtime::Result<Self> {
        Service::new(&mut *store, instance).map(Self::Wasi03).or_else(|_| Proxy::new(store, instance).map(Self::Wasi02))
    }

    /// The command of `instance`, for `listen`.
    pub(crate) fn command(store: &mut Store<HostState>, instance: &Instance) -> wasmtime::Result<Self> {
        cli02::Command::new(store, instance).map(Self::Command02)
    }

    /// Handles one request, alone in the sandbox. Returns when the guest has finished.
    ///
    /// # Errors
    /// The guest trapped or exited.
    pub(crate) async fn handle_request(&self, store: &mut Store<HostState>, incoming: IncomingRequest) -> wasmtime::Result<()> {
        let (holding, interruption) = (store.data().memory.holding(), store.data().interruption());
        let call = std::pin::pin!(self.call(store, incoming));
        holding.unless_revoked(std::pin::pin!(unless_interrupted(interruption, call))).await??
    }

    async fn call(&self, store: &mut Store<HostState>, incoming: IncomingRequest) -> wasmtime::Result<()> {
        match (self, incoming) {
            (Self::Wasi02(proxy), IncomingRequest::Wasi02 { request, outparam }) => {
                proxy.wasi_http_incoming_handler().call_handle(store, request, outparam).await
            }
            (Self::Wasi03(service), IncomingRequest::Wasi03 { request, answer }) => {
                let run = async |accessor: &Accessor<HostState>| {
                    let read = ConcurrentCall::start(service, accessor, request, answer)?.finish(service, accessor).await?;
                    poll_fn(|context| accessor.poll_no_interesting_tasks(context)).await;
                    // wasmtime delivers the end of a body only while the store runs.
                    if read.await {
                        accessor.with(|mut store| store.get().response.set_finished());
                    }
                    Ok(())
                };
                store.run_concurrent(run).await?
            }
            _ => wasmtime::bail!("the request was inserted by another handler"),
        }
    }

    /// Calls `wasi:cli/run`. As with a process, whatever else the guest has started ends with it.
    ///
    /// # Errors
    /// The guest trapped or exited.
    pub(crate) async fn run(&self, store: &mut Store<HostState>) -> wasmtime::Result<Result<(), ()>> {
        match self {
            Self::Command02(command) => command.wasi_cli_run().call_run(store).await,
            Self::Command03(command) => store.run_concurrent(async |accessor| command.wasi_cli_run().call_run(accessor).await).await?,
            Self::Wasi02(_) | Self::Wasi03(_) => wasmtime::bail!("an HTTP handler runs no tasks"),
        }
    }
}

fn insert_request_02<B>(
    host: &mut HostState,
    request: http::Request<B>,
    scheme: Scheme,
    answer: oneshot::Sender<GuestResponse>,
) -> wasmtime::Result<IncomingRequest>
where
    B: Body<Data = Bytes, Error = HttpError> + Send + 'static,
{
    let scheme = match scheme {
        Scheme::Http => types::Scheme::Http,
        Scheme::Https => types::Scheme::Https,
    };
    Started::report(&request);
    let request = host.http().new_incoming_request(scheme, request)?;
    let unused = host.memory.unused_reservation();
    let outparam = host.http().new_response_outparam_from_callback(move |answered| {
        release_unused_memory(unused);
        // The request may have been cancelled.
        let _ = answer.send(answered.map_err(HttpError::from));
    })?;
    Ok(IncomingRequest::Wasi02 { request, outparam })
}

/// Inserts a request into a sandbox, without running the guest.
///
/// # Errors
/// The request is invalid; see [`bad_request`].
pub(crate) fn insert_request_03<B>(
    host: &mut HostState,
    request: http::Request<B>,
    scheme: Scheme,
) -> wasmtime::Result<Resource<p3::Request>>
where
    B: Body<Data = Bytes, Error = HttpError> + Send + 'static,
{
    Started::report(&request);
    let (head, body) = request.into_parts();
    let authority = match (head.uri.authority(), head.headers.get(http::header::HOST)) {
        (Some(authority), _) => authority.clone(),
        (None, Some(host)) => Authority::try_from(host.as_bytes())?,
        (None, None) => wasmtime::bail!("it has no host"),
    };
    let scheme = match scheme {
        Scheme::Http => http::uri::Scheme::HTTP,
        Scheme::Https => http::uri::Scheme::HTTPS,
    };
    let path = head.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    let view = host.http();
    let headers = FieldMap::new_immutable(view.hooks, head.headers);
    // The guest's report about the request body is not used.
    let (request, _) = p3::Request::new(head.method, Some(scheme), Some(authority), Some(path), headers, None, body);
    Ok(view.table.push(request)?)
}

/// Counts the request body in `meter` as the guest reads it.
pub(crate) fn metered<B: Body<Data = Bytes>>(body: B, meter: &Arc<CpuMeter>) -> impl Body<Data = Bytes, Error = B::Error> + use<B> {
    let meter = Arc::clone(meter);
    body.inspect_frame(move |piece| meter.count_body_frame(piece))
}

pub(crate) fn bad_request(error: &wasmtime::Error) -> SandboxError {
    SandboxError::BadRequest { reason: format!("{error:#}") }
}

/// The return type of a WASI 0.3 handler.
type HandlerResult03 = (Result<Resource<p3::Response>, ErrorCode>,);

/// A started call of a WASI 0.3 handler. A sandbox may run several.
pub(crate) struct ConcurrentCall {
    call: TypedFuncCallConcurrent<HostState, (Resource<p3::Request>,), HandlerResult03>,
    answer: oneshot::Sender<GuestResponse>,
}

impl ConcurrentCall {
    /// Starts a call. The guest runs when the store is polled.
    ///
    /// # Errors
    /// wasmtime rejected the call: the sandbox is unusable.
    pub(crate) fn start(
        service: &Service,
        accessor: &Accessor<HostState>,
        request: Resource<p3::Request>,
        answer: oneshot::Sender<GuestResponse>,
    ) -> wasmtime::Result<Self> {
        let call = accessor.with(|store| service.wasi_http_handler().func_handle().start_call_concurrent(store, (request,)))?;
        Ok(Self { call, answer })
    }

    /// The guest task of the call, with its subtasks.
    pub(crate) fn task(&self) -> TaskGroupId {
        self.call.group()
    }

    /// Sends the response when it starts. The guest may continue, for the response body or after it. The returned
    /// future resolves when the body was read or dropped, with false if there was no response or a body that is sent failed.
    ///
    /// # Errors
    /// The guest trapped.
    pub(crate) async fn finish(
        self,
        service: &Service,
        accessor: &Accessor<HostState>,
    ) -> wasmtime::Result<impl Future<Output = bool> + use<>> {
        let Self { call, answer } = self;
        let (answered,) = service.wasi_http_handler().func_handle().finish_call_concurrent(accessor, call).await?;
        let (reading, read) = oneshot::channel::<()>();
        let (cut, sent) = oneshot::channel();
        let mut is_bodiless = false;
        let answered = match answered {
            Ok(response) => {
                let response = accessor.with(|mut store| {
                    release_unused_memory(store.get().memory.unused_reservation());
                    let mut response = store.get().http().table.delete(response)?;
                    // The guest may pass on the response of a link, whose extensions describe that call.
                    response.extensions.clear();
                    is_bodiless = store.get().response.is_bodiless || matches!(response.status.as_u16(), 204 | 304);
                    let sent = async { sent.await.map_or(Ok(()), Err) };
                    response.into_http_with_getter(&mut store, sent, HostState::http)
                })?;
                Ok(response
                    .map(|body| TrackedBody { body, reports_drop: answer.is_closed(), signals: Some((reading, cut)) }.boxed_unsync()))
            }
            Err(code) => Err(HttpError::from(code)),
        };
        let has_response = answered.is_ok();
        // The request may have been cancelled.
        let _ = answer.send(answered);
        Ok(async move { (read.await.is_err() || is_bodiless) && has_response })
    }
}

/// By the start of the response most guests have allocated all their memory. An unused reservation would block other
/// requests until the response ends, possibly for days.
fn release_unused_memory(unused: Option<Unused>) {
    if let Some(unused) = unused {
        unused.release();
    }
}

/// A body that signals its end, and reports an early drop to the guest.
struct TrackedBody {
    body: WasiBody,
    /// It was read, or its client left before the head.
    reports_drop: bool,
    /// The first is dropped at the end of the body, and sent if it fails.
    signals: Option<(oneshot::Sender<()>, oneshot::Sender<HttpError>)>,
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        this.reports_drop = true;
        let polled = Pin::new(&mut this.body).poll_frame(context);
        if let Poll::Ready(Some(Err(_))) = polled
            && let Some((failed, _)) = this.signals.take()
        {
            let _ = failed.send(());
        } else if matches!(polled, Poll::Ready(None)) || this.body.is_end_stream() {
            this.signals = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    /// Senders stop reading at the announced length, and read nothing for HEAD requests.
    fn drop(&mut self) {
        if let Some((_, cut)) = self.signals.take()
            && self.reports_drop
            && self.body.size_hint().exact() != Some(0)
        {
            let _ = cut.send(HttpError::ConnectionTerminated);
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Channel;

    use super::*;

    #[tokio::test]
    async fn reports_response_body_dropped_early() {
        for (reads, ends, is_cut) in [(0, false, false), (1, false, true), (2, true, false)] {
            let (mut pieces, body) = Channel::<Bytes, HttpError>::new(1);
            let (reading, read) = oneshot::channel();
            let (cut, sent) = oneshot::channel();
            let mut body = TrackedBody { body: body.boxed_unsync(), reports_drop: false, signals: Some((reading, cut)) };
            pieces.send_data(Bytes::from_static(b"piece")).await.unwrap();
            let _open = (!ends).then_some(pieces);
            for _ in 0..reads {
                let _ = body.frame().await;
            }
            drop(body);
            assert!(read.await.is_err());
            assert_eq!(sent.await.is_ok(), is_cut, "{reads}");
        }
    }
}
