//! The consumer of one program: pulls as many messages as its instances have room for, sends each through the gateway like a request, and settles it.
//!
//! `pulls` asks the servers, `health_gate` checks an idle component first, and `isolation` decides which failures are a message's own.

mod health_gate;
mod isolation;
mod pulls;

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    sync::Arc,
    time::Duration,
};

use antidote::Mutex;
use api::{
    node::AssignedProgram,
    store_client::{StoreClient, TargetClient},
    time::Time,
    v1::{LogLine, LogStream},
};
use bytes::Bytes;
use gateway::{BackendService, BoxError, CallError, DeliveryAttempt, ErrorCode, Link, LinkService, LocalOnly, MessageBody};
use http::{HeaderMap, Response, StatusCode, header};
use http_body::Body;
use http_body_util::{BodyExt, Full};
use logs::LogStore;
use model::{Code, links::LINK_DOMAIN, queue::MessageTrigger};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use runtime::OwnSandbox;
use storage::{
    StoreError,
    command::Written,
    limits::{CRASHES_MAX, CRASHES_SUSPECT, PULL_WAIT},
    queue::{
        Delivery, Settlement,
        delivery::{self, Answer},
    },
    wire::{Change, Target},
};
use tokio::{
    sync::{RwLock, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub use self::health_gate::IdleCheck;
use self::{
    health_gate::HealthGate,
    isolation::{Cause, Failure, Isolation, Verdict},
    pulls::{Puller, Pulls},
};
use crate::{
    assignment::state::ProgramKey,
    clock::now,
    control_plane::connection::ControlPlaneTransport,
    limits::{FAILURE_TEXT_BYTES_MAX, ISOLATED_MAX, PULL_RETRY_PAUSE},
    programs::{Programs, engine::Engine},
};

/// What all consumers of a worker share.
pub struct ConsumerContext<S, E: Engine> {
    pub pulls: Pulls,
    /// Cancelled when the drain timeout of the worker is over.
    pub abort: CancellationToken,
    stores: StoreClient,
    gateway: LinkService<S>,
    programs: Arc<Programs<E>>,
    logs: Arc<LogStore>,
    /// By [`Cause`].
    repeated: Family<[(&'static str, &'static str); 1], Counter>,
}

/// The ready instances of a program.
#[derive(Debug, Clone, PartialEq)]
pub struct Capacity {
    /// Messages that they handle at once.
    pub slots: usize,
    pub idle_check: Option<IdleCheck>,
}

struct Consumer<S, E: Engine> {
    context: Arc<ConsumerContext<S, E>>,
    program: Arc<AssignedProgram>,
    trigger: MessageTrigger,
    subscription: TargetClient,
    capacity: watch::Receiver<Capacity>,
    progress: watch::Sender<Progress>,
    health: HealthGate<Programs<E>>,
    /// Held by each message that runs; exclusively for [`Isolation::Alone`].
    turn: RwLock<()>,
    /// Messages that ended their sandbox here, with the isolation of their next attempt.
    isolated: Mutex<BTreeMap<u64, Isolation>>,
}

#[derive(Default)]
struct Progress {
    /// Pulled and not settled.
    holding: BTreeSet<u64>,
    /// Those of them that have no answer yet.
    in_flight: usize,
}

/// What came of one request.
struct Outcome {
    answer: Answer,
    /// Unless the component gave the whole answer.
    failure: Option<Failure>,
    request_id: Option<String>,
}

impl<S, E: Engine> ConsumerContext<S, E> {
    pub fn new(
        (transport, stores): (ControlPlaneTransport, StoreClient),
        gateway: LinkService<S>,
        programs: Arc<Programs<E>>,
        logs: Arc<LogStore>,
        registry: &mut Registry,
    ) -> Arc<Self> {
        let repeated = Family::<_, Counter>::default();
        registry.register("worker_deliveries_repeated", "Failed message deliveries that did not count as an attempt", repeated.clone());
        let context = Self { pulls: Pulls::new(transport), abort: CancellationToken::new(), stores, gateway, programs, logs, repeated };
        Cause::ALL.into_iter().for_each(|cause| context.count(cause, 0));
        Arc::new(context)
    }

    fn count(&self, cause: Cause, deliveries: u64) {
        self.repeated.get_or_create(&[("cause", cause.label())]).inc_by(deliveries);
    }
}

/// Ends when `capacity` is closed and the last message is settled.
pub async fn run<S: BackendService, E: Engine>(
    context: Arc<ConsumerContext<S, E>>,
    program: Arc<AssignedProgram>,
    capacity: watch::Receiver<Capacity>,
) {
    let Some(trigger) = program.trigger.clone() else { return };
    let mut puller = Puller::new(&context.pulls, &program);
    let consumer = Arc::new(Consumer {
        subscription: context.stores.target(Target::Trigger { component: program.component.clone(), revision: program.revision }),
        health: HealthGate::new(context.programs.clone(), ProgramKey::of(&program)),
        context: context.clone(),
        program,
        trigger,
        capacity,
        progress: watch::Sender::default(),
        turn: RwLock::default(),
        isolated: Mutex::default(),
    });
    let is_stopping = || consumer.capacity.has_changed().is_err();
    let free = |progress: &Progress| if is_stopping() { 0 } else { consumer.capacity.borrow().slots.saturating_sub(progress.in_flight) };
    let is_done = |progress: &Progress| is_stopping() && progress.holding.is_empty();
    let mut progress = consumer.progress.subscribe();
    let mut handlers = JoinSet::new();
    let mut is_missing_topic_logged = false;
    loop {
        // Without room it still pulls now and then, which renews its leases.
        let _ = timeout(PULL_WAIT, progress.wait_for(|progress| free(progress) > 0 || is_done(progress))).await.is_ok();
        while handlers.try_join_next().is_some() {}
        let (holding, room) = match &*progress.borrow() {
            progress if is_done(progress) => break,
            progress => (progress.holding.clone(), free(progress)),
        };
        let pulled = tokio::select! {
            biased;
            // A consumer that stops takes no more messages: it may not be allowed to settle them.
            () = consumer.stopping(), if room > 0 => continue,
            pulled = puller.pull(holding, room) => pulled,
        };
        if let Err(StoreError::NotFound(reason)) = &pulled
            && !std::mem::replace(&mut is_missing_topic_logged, true)
        {
            consumer.log(format!("it gets no messages: {reason}; add that topic to its Queue"), None);
        }
        is_missing_topic_logged &= pulled.is_err();
        let deliveries = pulled.unwrap_or_default();
        if deliveries.is_empty() && room > 0 {
            tokio::select! {
                () = consumer.stopping() => {}
                () = puller.pause() => {}
            }
            continue;
        }
        consumer.progress.send_modify(|progress| {
            progress.holding.extend(deliveries.iter().map(|(delivery, _)| delivery.id));
            progress.in_flight += deliveries.len();
        });
        for (delivery, crashes) in deliveries {
            handlers.spawn(consumer.clone().handle(delivery, crashes));
        }
    }
    puller.release().await;
}

impl<S: BackendService, E: Engine> Consumer<S, E> {
    async fn stopping(&self) {
        let mut capacity = self.capacity.clone();
        while capacity.changed().await.is_ok() {}
    }

    /// `crashes` is how often a worker crashed while it held the message.
    async fn handle(self: Arc<Self>, delivery: Delivery, crashes: u32) {
        self.context.count(Cause::Crash, u64::from((1..CRASHES_MAX).contains(&crashes)));
        let (settlement, reason, request_id) = if crashes >= CRASHES_MAX {
            let reason = format!("its worker crashed {crashes} times");
            (Settlement::Fail { attempt: delivery.attempt, reason: reason.clone() }, Some(reason), None)
        } else {
            let begin = Instant::now();
            let (mut answer, request_id) = self.attempt(&delivery, crashes).await;
            // Room that no instance has must not be filled again at once.
            if answer == Answer::NotDelivered {
                self.context.count(Cause::NoInstance, 1);
                sleep(PULL_RETRY_PAUSE).await;
            } else if let Some(why) = answer.failure().and_then(|_| self.context.stores.outage_since(&self.program.component, begin)) {
                self.note_outage(delivery.id, &why, request_id.clone());
                answer = Answer::NotDelivered;
            }
            (delivery::settlement(&self.trigger, &delivery, &answer), answer.failure(), request_id)
        };
        if !matches!(settlement, Settlement::Retry { .. }) {
            self.isolated.lock().remove(&delivery.id);
        }
        self.progress.send_modify(|progress| progress.in_flight -= 1);
        // A message that is not settled is delivered again.
        match self.subscription.change(Change::Settle { id: delivery.id, settlement: settlement.clone() }).await {
            Ok(written) => {
                self.log_text(delivery.id, reason, &settlement, &written).into_iter().for_each(|text| self.log(text, request_id.clone()))
            }
            Err(StoreError::Provider(why)) if reason.is_some() => {
                self.note_outage(delivery.id, &why, request_id);
                sleep(PULL_WAIT).await;
            }
            Err(_) => sleep(PULL_WAIT).await,
        }
        self.progress.send_modify(|progress| _ = progress.holding.remove(&delivery.id));
    }

    fn note_outage(&self, id: u64, why: &str, request_id: Option<String>) {
        self.context.count(Cause::Outage, 1);
        self.log(
            format!("message {id} of {}/{} failed, and will be redelivered: {why}", self.trigger.from, self.trigger.topic),
            request_id,
        );
    }

    /// Runs the message until it has an answer that is its own, each time more isolated. Also returns the id of the last request.
    async fn attempt(&self, delivery: &Delivery, crashes: u32) -> (Answer, Option<String>) {
        let name = || format!("message {} of {}/{}", delivery.id, self.trigger.from, self.trigger.topic);
        // Many sandboxes of their own would exceed what the component has asked for.
        let limits_sandboxes = self.program.reuse.as_ref().is_some_and(|reuse| reuse.sandboxes.is_some());
        let mut isolation = self.isolated.lock().get(&delivery.id).copied().unwrap_or(Isolation::Shared);
        if crashes > 0 {
            isolation = if crashes >= CRASHES_SUSPECT { Isolation::Alone } else { isolation };
            self.log(format!("{} is redelivered after a crash of its worker ({crashes} of {CRASHES_MAX})", name()), None);
        }
        loop {
            let Some(outcome) = self.context.abort.run_until_cancelled(self.run_in_turn(delivery, isolation)).await else {
                self.log(format!("{} was not finished when its node stopped, and will be redelivered", name()), None);
                return (Answer::NotDelivered, None);
            };
            let Some(Outcome { answer, failure, request_id }) = outcome else { return (Answer::NotDelivered, None) };
            let Some(failure) = failure else { return (answer, request_id) };
            match isolation::judge(failure, isolation) {
                Verdict::GiveBack => return (Answer::NotDelivered, request_id),
                Verdict::Counts => {
                    self.remember(delivery.id, if limits_sandboxes { isolation } else { isolation.max(Isolation::OwnSandbox) });
                    return (answer, request_id);
                }
                Verdict::Repeat(cause, next) => {
                    isolation = if limits_sandboxes { Isolation::Alone } else { next };
                    self.context.count(cause, 1);
                    let Failure { code, .. } = failure;
                    let text = format!("{} was interrupted ({code}: {}) and runs again {isolation}", name(), code.title());
                    self.log(text, request_id);
                }
            }
        }
    }

    /// Delivers the message once it may run. None if the consumer stops before that.
    async fn run_in_turn(&self, delivery: &Delivery, isolation: Isolation) -> Option<Outcome> {
        let turn = async {
            let idle_check = self.capacity.borrow().idle_check.clone();
            let MessageTrigger { from, topic, .. } = &self.trigger;
            self.health.pass(idle_check, |check| self.log(format!("messages of {from}/{topic} wait for {check}"), None)).await;
            if isolation == Isolation::Alone { (None, Some(self.turn.write().await)) } else { (Some(self.turn.read().await), None) }
        };
        let _turn = tokio::select! {
            biased;
            () = self.stopping() => return None,
            turn = turn => turn,
        };
        Some(self.deliver(delivery, isolation).await)
    }

    async fn deliver(&self, delivery: &Delivery, isolation: Isolation) -> Outcome {
        let component = &self.program.component;
        let host = format!("{}.{LINK_DOMAIN}", component.component);
        let Ok(mut request) =
            delivery::request(&self.trigger, &host, delivery, &Time(delivery.message.arrival(delivery.id).at).to_string())
        else {
            let answer = Answer::Response {
                status: StatusCode::BAD_REQUEST,
                retry_after: None,
                text: "it cannot be converted to an HTTP request".to_owned(),
            };
            return Outcome { answer, failure: None, request_id: None };
        };
        request.extensions_mut().insert(DeliveryAttempt(delivery.attempt));
        let own = (isolation != Isolation::Shared).then(|| OwnSandbox { evicts_idle: isolation == Isolation::Alone, ..Default::default() });
        if let Some(own) = &own {
            request.extensions_mut().insert(own.clone());
            request.extensions_mut().insert(LocalOnly);
        }
        let body = MessageBody(request.body().clone());
        request.extensions_mut().insert(body);
        let request = request.map(|body| Full::new(body).map_err(|never| match never {}).boxed());
        let response = self.context.gateway.call(Link { to: component.clone(), depth: 0, from: None }, request).await;
        let request_id = response.headers().get("x-request-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
        let (answer, code) = self.read_answer(response).await;
        let is_unavailable = matches!(answer, Answer::Response { status: StatusCode::SERVICE_UNAVAILABLE, .. });
        let may_have_run = own.is_none_or(|own| own.started.get().is_some());
        Outcome { answer, failure: code.map(|code| Failure { code, is_unavailable, may_have_run }), request_id }
    }

    /// Also returns the error code, if the gateway gave the response or its body broke off.
    async fn read_answer(&self, response: Response<impl Body<Data = Bytes, Error = BoxError> + Unpin>) -> (Answer, Option<Code>) {
        let (head, mut body) = response.into_parts();
        let mut start = Vec::new();
        let read = async {
            while let Some(frame) = body.frame().await {
                let data = frame.map_err(|error| code_of(&*error))?.into_data().unwrap_or_default();
                start.extend(data.iter().take(FAILURE_TEXT_BYTES_MAX.saturating_sub(start.len())));
            }
            Ok(())
        };
        // A guest may still work after its status, and trap.
        if let Err(code) = timeout(self.program.resources.timeout.duration(), read).await.unwrap_or(Err(Code::E0505)) {
            return (Answer::Interrupted, Some(code));
        }
        // The text of a failure is logged, and stored with a dead letter.
        let redactor = if head.status.is_success() { None } else { self.context.programs.redactor(&ProgramKey::of(&self.program)) };
        let text = redactor.map(|redactor| redactor.redact(&String::from_utf8_lossy(&start))).unwrap_or_default();
        let answer = Answer::Response { status: head.status, retry_after: retry_after(&head.headers), text };
        (answer, head.extensions.get().map(|ErrorCode(code)| *code))
    }

    fn remember(&self, id: u64, isolation: Isolation) {
        let mut isolated = self.isolated.lock();
        isolated.insert(id, isolation);
        // Other workers may have settled the oldest.
        if isolated.len() > ISOLATED_MAX {
            isolated.pop_first();
        }
    }

    /// The log line for an attempt that failed for `reason`, and whose `settlement` gave `written`.
    fn log_text(&self, id: u64, reason: Option<String>, settlement: &Settlement, written: &[Written]) -> Option<String> {
        let MessageTrigger { from, topic, .. } = &self.trigger;
        let (attempt, fate) = match settlement {
            Settlement::Done => return None,
            Settlement::Retry { attempt, delay_ms } => (attempt, format!("will be redelivered in {:.1} s", *delay_ms as f64 / 1_000.0)),
            Settlement::Fail { attempt, .. } => (attempt, delivery::fate(&self.trigger, written)),
        };
        Some(format!("message {id} of {from}/{topic} failed at attempt {attempt} ({}) and {fate}", reason?))
    }

    fn log(&self, text: String, request_id: Option<String>) {
        let AssignedProgram { component, revision, .. } = &*self.program;
        let line = LogLine {
            at: Time(now()),
            component: component.clone(),
            revision: *revision,
            node: String::new(),
            stream: LogStream::Host,
            request_id,
            trace_id: None,
            text,
        };
        self.context.logs.push_line(line);
    }
}

/// Seconds, or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || Time::of_http_date(text).map(|time| Duration::from_millis(time.0.millis_since(now())));
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

/// Why the body of a response broke off.
fn code_of(error: &(dyn Error + 'static)) -> Code {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.find_map(|cause| cause.downcast_ref::<CallError>()).map_or(Code::E0510, |error| error.code)
}
