//! The consumer of one program: pulls as many messages as its instances have room for, sends each through the gateway like a request, and settles it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use api::{
    node::AssignedProgram,
    store_client::{StoreClient, TargetClient},
    time::Time,
    v1::{LogLine, LogStream},
};
use bytes::Bytes;
use gateway::{BackendService, DeliveryAttempt, Link, LinkService};
use http::{HeaderMap, Response, StatusCode, header};
use http_body::Body;
use http_body_util::{BodyExt, Full};
use logs::LogStore;
use model::{Code, links::LINK_DOMAIN, queue::MessageTrigger};
use storage::{
    StoreError,
    limits::{PULL_WAIT, REASON_BYTES_MAX},
    queue::{
        Delivery, Pull, Settlement,
        delivery::{self, Answer},
    },
    wire::{Change, Target},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    clock::now,
    control_plane_transport::ControlPlaneTransport,
    limits::{PULL_MAX, PULL_RETRY_PAUSE},
};

/// What all consumers of a worker share.
pub struct ConsumerContext<S> {
    pub transport: ControlPlaneTransport,
    pub stores: StoreClient,
    pub gateway: LinkService<S>,
    pub logs: Arc<LogStore>,
}

struct Consumer<S> {
    context: Arc<ConsumerContext<S>>,
    program: Arc<AssignedProgram>,
    trigger: MessageTrigger,
    subscription: TargetClient,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Pulled and not settled.
    holding: BTreeSet<u64>,
    /// Those of them that have no answer yet.
    in_flight: usize,
}

/// Ends when `capacity` is closed and the last message is settled.
pub async fn run<S: BackendService>(context: Arc<ConsumerContext<S>>, program: Arc<AssignedProgram>, capacity: watch::Receiver<usize>) {
    let Some(trigger) = program.trigger.clone() else { return };
    let target = Target::Trigger { component: program.component.clone(), revision: program.revision };
    let subscription = context.stores.target(target.clone());
    let consumer = Arc::new(Consumer { context, program, trigger, subscription, progress: watch::Sender::default() });
    let target = Arc::new(target);
    let puller = uuid::Uuid::now_v7().into_bytes();
    let is_stopping = || capacity.has_changed().is_err();
    let free = |progress: &Progress| if is_stopping() { 0 } else { capacity.borrow().saturating_sub(progress.in_flight) };
    let is_done = |progress: &Progress| is_stopping() && progress.holding.is_empty();
    let mut progress = consumer.progress.subscribe();
    let mut handlers = JoinSet::new();
    let mut is_missing_topic_logged = false;
    loop {
        // Without room it still pulls now and then, which renews its leases.
        let _ = timeout(PULL_WAIT, progress.wait_for(|progress| free(progress) > 0 || is_done(progress))).await.is_ok();
        while handlers.try_join_next().is_some() {}
        let pull = match &*progress.borrow() {
            progress if is_done(progress) => return,
            progress => Pull { puller, holding: progress.holding.clone(), free: u32::try_from(free(progress)).unwrap_or(u32::MAX) },
        };
        let request = (target.clone(), pull);
        let mut closing = capacity.clone();
        let pulled = tokio::select! {
            pulled = timeout(PULL_MAX, consumer.context.transport.pull(&request)) => pulled,
            // A consumer that stops takes no more messages: it may not be allowed to settle them.
            () = async { while closing.changed().await.is_ok() {} }, if request.1.free > 0 => continue,
        };
        if let Ok(Err(StoreError::NotFound(reason))) = &pulled
            && !std::mem::replace(&mut is_missing_topic_logged, true)
        {
            consumer.log(format!("it gets no messages: {reason}; add that topic to its Queue"), None);
        }
        let Ok(Ok(deliveries)) = pulled else {
            sleep(PULL_RETRY_PAUSE).await;
            continue;
        };
        is_missing_topic_logged = false;
        consumer.progress.send_modify(|progress| {
            progress.holding.extend(deliveries.iter().map(|delivery| delivery.id));
            progress.in_flight += deliveries.len();
        });
        for delivery in deliveries {
            handlers.spawn(consumer.clone().handle(delivery));
        }
    }
}

impl<S: BackendService> Consumer<S> {
    async fn handle(self: Arc<Self>, delivery: Delivery) {
        let (answer, request_id) = self.deliver(&delivery).await;
        let settlement = delivery::settlement(&self.trigger, &delivery, &answer);
        // Room that no instance has must not be filled again at once.
        if answer == Answer::NotDelivered {
            sleep(PULL_RETRY_PAUSE).await;
        }
        self.progress.send_modify(|progress| progress.in_flight -= 1);
        let line = self.log_text(delivery.id, &answer, &settlement);
        // A message that is not settled is delivered again.
        match self.subscription.change(Change::Settle { id: delivery.id, settlement }).await {
            Ok(written) => line.into_iter().for_each(|text| self.log(text + delivery::ring_note(&written), request_id.clone())),
            Err(_) => sleep(PULL_WAIT).await,
        }
        self.progress.send_modify(|progress| _ = progress.holding.remove(&delivery.id));
    }

    /// Also returns the id of the request.
    async fn deliver(&self, delivery: &Delivery) -> (Answer, Option<String>) {
        let component = &self.program.component;
        let host = format!("{}.{LINK_DOMAIN}", component.component);
        let Ok(mut request) =
            delivery::request(&self.trigger, &host, delivery, &Time(delivery.message.arrival(delivery.id).at).to_string())
        else {
            return (
                Answer::Response { status: StatusCode::BAD_REQUEST, retry_after: None, text: "no request can carry it".to_owned() },
                None,
            );
        };
        request.extensions_mut().insert(DeliveryAttempt(delivery.attempt));
        let request = request.map(|body| Full::new(body).map_err(|never| match never {}).boxed());
        let response = self.context.gateway.call(Link { to: component.clone(), depth: 0 }, request).await;
        let request_id = response.headers().get("x-request-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
        (self.read_answer(response).await, request_id)
    }

    async fn read_answer(&self, response: Response<impl Body<Data = Bytes> + Unpin>) -> Answer {
        let (head, mut body) = response.into_parts();
        if is_cluster_failure(head.status, &head.headers) {
            return Answer::NotDelivered;
        }
        let mut start = Vec::new();
        let read = async {
            while let Some(frame) = body.frame().await {
                let data = frame.ok()?.into_data().unwrap_or_default();
                start.extend(data.iter().take(REASON_BYTES_MAX.saturating_sub(start.len())));
            }
            Some(())
        };
        // A guest may still work after its status, and trap.
        if !matches!(timeout(self.program.resources.timeout.duration(), read).await, Ok(Some(()))) {
            return Answer::Interrupted;
        }
        Answer::Response {
            status: head.status,
            retry_after: retry_after(&head.headers),
            text: String::from_utf8_lossy(&start).into_owned(),
        }
    }

    /// The log line for a failed attempt.
    fn log_text(&self, id: u64, answer: &Answer, settlement: &Settlement) -> Option<String> {
        let MessageTrigger { from, topic, dead_letter, .. } = &self.trigger;
        let (attempt, fate) = match (settlement, dead_letter) {
            (Settlement::Done, _) => return None,
            (Settlement::Retry { attempt, delay_ms }, _) => (attempt, format!("comes again in {:.1} s", *delay_ms as f64 / 1_000.0)),
            (Settlement::Fail { attempt, .. }, Some(dead)) => (attempt, format!("goes to {from}/{dead}")),
            (Settlement::Fail { attempt, .. }, None) => {
                (attempt, "is dropped; `deadLetter` in `triggers.messages` would keep it".to_owned())
            }
        };
        Some(format!("message {id} of {from}/{topic} failed at attempt {attempt} ({}) and {fate}", answer.failure()?))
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
            text,
        };
        self.context.logs.push_line(line);
    }
}

/// Whether a gateway found no instance or lost its node. A component can pass on the `Proxy-Status` of other proxies, but not that of Shoal.
fn is_cluster_failure(status: StatusCode, headers: &HeaderMap) -> bool {
    let text = headers.get("proxy-status").and_then(|value| value.to_str().ok()).unwrap_or_default();
    text.starts_with("shoal; error=") && (status == StatusCode::SERVICE_UNAVAILABLE || text.contains(Code::E0515.as_str()))
}

/// Seconds, or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || Time::of_http_date(text).map(|time| Duration::from_millis(time.0.millis_since(now())));
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_the_cluster_cost_no_attempt() {
        for (status, proxy_status, expected) in [
            (503, "shoal; error=destination_unavailable; details=\"E0503\"", true),
            (502, "shoal; error=connection_terminated; details=\"E0515\"", true),
            (504, "shoal; error=http_response_timeout; details=\"E0305\"", false),
            (503, "cdn; error=destination_unavailable", false),
            (503, "", false),
        ] {
            let headers = HeaderMap::from_iter([(header::HeaderName::from_static("proxy-status"), proxy_status.parse().unwrap())]);
            assert_eq!(is_cluster_failure(StatusCode::from_u16(status).unwrap(), &headers), expected, "{status} {proxy_status}");
        }
    }
}
