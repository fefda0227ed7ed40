//! Dispatches the requests of a program: each gets a new sandbox or a reused one.

use std::{error::Error, sync::Arc};

use bytes::Bytes;
use futures_util::{
    TryFutureExt as _,
    future::{Either, ready},
};
use http_body::Body;
use tokio::{sync::oneshot, time::timeout_at};

use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    limits::GATED_BYTES_MAX,
    logs::SandboxLog,
    memory_limit::Reserved,
    pending_response::{PendingResponse, StartedRequest},
    preload::state::Attempt,
    program::Program,
    request::{Deadline, OwnSandbox, Purpose, RequestContext},
    response_body::ResponseBody,
    reuse::{self, policy::SandboxMode},
    volumes::{
        SharedVolume,
        absence::Absence,
        client_buffers::{self, ReadAheadBody},
        gated_body::GatedBody,
    },
};

impl Program {
    /// Handles a request, in a new sandbox or a reused one. The caller's task and the response body drive an unshared
    /// sandbox: dropping either ends it. A shared sandbox continues without the request. If nothing has to wait and
    /// the program has no Volume, the request is in its sandbox when this function returns.
    pub fn handle<B>(
        self: &Arc<Self>,
        request: http::Request<B>,
        context: RequestContext,
    ) -> impl Future<Output = Result<http::Response<ResponseBody>, SandboxError>> + Send + use<B>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        match &self.volume {
            None => Either::Left(self.dispatch(request, context).map_ok(ResponseBody::direct)),
            // Boxed, so that the future of other programs does not grow.
            Some(volume) => {
                Either::Right(Box::pin(Arc::clone(self).handle_with_volume(Arc::clone(&volume.mounts.shared), request, context)))
            }
        }
    }

    async fn handle_with_volume<B>(
        self: Arc<Self>,
        shared: Arc<SharedVolume>,
        request: http::Request<B>,
        context: RequestContext,
    ) -> Result<http::Response<ResponseBody>, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let room = (self.reuse.policy.mode != SandboxMode::Concurrent).then_some(&shared.client_room);
        let instance = self.memory_budget.instances.instance(context.ordinal, self.memory_budget.bytes);
        let request = client_buffers::receive(request, room, Absence::new(Arc::clone(&instance))).await;
        let absence = Arc::new(Absence::new(instance));
        let gate =
            |body| GatedBody::new(body, shared.volume.clone(), GATED_BYTES_MAX, SandboxError::from).with_absence(Arc::clone(&absence));
        let mut response = self.dispatch(request, context).await?.map(gate);
        response.body_mut().pass_head().await?;
        Ok(response.map(|body| match room.filter(|_| !body.is_read()) {
            Some(room) => ResponseBody::read_ahead(ReadAheadBody::new(body, self, Arc::clone(room), absence)),
            None => ResponseBody::gated(body),
        }))
    }

    /// The response has not passed the gate of a Volume, so it must not leave the node.
    pub(crate) fn dispatch<B>(
        self: &Arc<Self>,
        mut request: http::Request<B>,
        mut context: RequestContext,
    ) -> impl Future<Output = Result<http::Response<SandboxBody>, SandboxError>> + Send + use<B>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        if context.purpose == Purpose::Client {
            self.metrics.count(&self.metrics.requests);
        }
        let deadline = self.own_deadline().shortened_by(context.deadline);
        // Only the language runtimes of Shoal wait for it.
        if let Some(trace) = context.trace.as_mut().filter(|_| self.lifecycle.is_some()) {
            trace.client_left.get_or_insert_default();
            trace.deadline = Some(deadline.at);
        }
        if let Some(spin) = &self.spin {
            crate::capabilities::http::spin::add_headers(&spin.routes, self.has_next, &mut request, context.scheme);
        }
        if self.has_next {
            context.trace.get_or_insert_with(crate::request::Trace::empty).passage =
                Some(Arc::new(crate::passage::Passage::begin(&mut request)));
        }
        let begun = match self.attempt_to_await(context.ordinal) {
            None => self.begin(request, context, deadline),
            Some(attempt) => Ok(StartedRequest::Pending(Box::pin(Arc::clone(self).handle_after(attempt, request, context, deadline)))),
        };
        match begun.unwrap_or_else(|error| StartedRequest::Pending(Box::pin(ready(Err(error))))) {
            StartedRequest::InSandbox(pending) => Either::Left(pending.drive_to_response()),
            StartedRequest::Pending(answering) => Either::Right(answering),
        }
    }

    /// Handles a request when `attempt` has ended. The top level takes from its time, as in a plain start.
    async fn handle_after<B>(
        self: Arc<Self>,
        attempt: Attempt,
        request: http::Request<B>,
        context: RequestContext,
        deadline: Deadline,
    ) -> Result<http::Response<SandboxBody>, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let Ok(ended) = timeout_at(deadline.at, attempt.ended()).await else {
            let log = SandboxLog::for_request(self.log(), &context.request_id, context.trace.as_ref());
            return Err(self.timeout_error(deadline, &log));
        };
        ended?;
        let begun = self.begin(request, context, deadline)?;
        match begun {
            StartedRequest::InSandbox(pending) => pending.drive_to_response().await,
            StartedRequest::Pending(answering) => answering.await,
        }
    }

    fn begin<B>(
        self: &Arc<Self>,
        request: http::Request<B>,
        context: RequestContext,
        deadline: Deadline,
    ) -> Result<StartedRequest, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let own = request.extensions().get::<OwnSandbox>();
        while own.is_some_and(|own| own.evicts_idle) && self.reuse.evict_oldest() {}
        let mode = match own {
            // The only sandbox of a Volume is in the pool, which does not report the start of a request. So is a listening program.
            Some(own) if self.volume.is_some() || self.reuse.policy.listen.is_some() => {
                own.started.get_or_init(|| ());
                self.reuse.policy.mode
            }
            Some(_) => SandboxMode::Fresh,
            None => self.reuse.policy.mode,
        };
        match mode {
            SandboxMode::Fresh => self.handle_fresh(request, context, deadline),
            SandboxMode::Serial | SandboxMode::Concurrent => reuse::handle(self, request, context, deadline),
        }
    }

    /// Handles a request in a new sandbox, as soon as there is memory for it.
    fn handle_fresh<B>(
        self: &Arc<Self>,
        request: http::Request<B>,
        mut context: RequestContext,
        deadline: Deadline,
    ) -> Result<StartedRequest, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let log = SandboxLog::for_request(self.log(), &context.request_id, context.trace.as_ref());
        if let Some(usage) = context.usage.take() {
            log.set_usage(usage);
        }
        if let Some(reservation) = self.memory_budget.try_reserve(context.ordinal, &self.metrics) {
            return self.start_in_sandbox(request, context, reservation, deadline, &log).map(StartedRequest::InSandbox);
        }
        let program = Arc::clone(self);
        Ok(StartedRequest::Pending(Box::pin(async move {
            let reservation = program.metrics.count_wait(program.reserve_memory(context.ordinal, deadline, context.waited, &log)).await?;
            program.start_in_sandbox(request, context, reservation, deadline, &log)?.drive_to_response().await
        })))
    }

    /// Inserts the request into a new sandbox. The guest has not run yet.
    fn start_in_sandbox<B>(
        self: &Arc<Self>,
        request: http::Request<B>,
        context: RequestContext,
        reservation: Reserved,
        deadline: Deadline,
        log: &SandboxLog,
    ) -> Result<PendingResponse, SandboxError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let response_context =
            ResponseContext::new(request.method(), Arc::clone(self), context.request_id, context.ordinal, context.trace.as_ref());
        let mut sandbox = self.create_sandbox(reservation, log.clone())?;
        if let Some(own) = request.extensions().get::<OwnSandbox>() {
            own.started.get_or_init(|| ());
        }
        sandbox.store.data_mut().begin_request(context.trace);
        let (sender, answer) = oneshot::channel();
        let meter = self.meter(log);
        let incoming = self.handler.insert_request(sandbox.store.data_mut(), request, context.scheme, sender, &meter)?;
        let program = Arc::clone(self);
        let work = async move {
            let result = match sandbox.instantiate(&program.handler).await {
                Ok(instance) => {
                    let answered = instance.handle_request(&mut sandbox.store, incoming).await;
                    answered.map_err(|error| sandbox.failure(&error))
                }
                Err(error) => Err(error),
            };
            GuestExit { result, sandbox: Some(sandbox), on_exit: None }
        };
        Ok(PendingResponse { guest: GuestTask::new(work, meter, self.share(), context.ordinal), answer, deadline, response_context })
    }
}
