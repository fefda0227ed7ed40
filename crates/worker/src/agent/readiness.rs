//! When a worker opens its gateway, and when it reports itself ready. `listener_gate.rs` keeps clients away until then.
//! A worker with an assignment on disk does not wait for a control plane.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use api::{node::ReportedEventKind, v1::ErrorDetail};
use tokio::{sync::watch, time::timeout};

use crate::{
    agent::listener_gate::ListenerGate,
    assignment::{endpoints::Endpoints, next_step::PlacementState, state::AgentStatus},
    event_buffer::EventBuffer,
    limits::{FIRST_WAIT_MAX, RESUME_WAIT_MAX, SETTLE_WAIT_MAX},
    supervisor_link::SupervisorLink,
};

/// What must be ready before the gateway opens.
pub enum StartCondition {
    /// The last assignment, for a limited time.
    Resumed,
    /// The apps of the cluster: this worker is new. It needs the instances on other nodes.
    FirstStart(watch::Receiver<Endpoints>),
}

/// Opens the gateway of a starting worker.
pub struct GatewayOpening {
    pub status: watch::Receiver<AgentStatus>,
    /// Why the servers send no first assignment.
    pub refusal: watch::Receiver<Option<ErrorDetail>>,
    /// Keeps clients away until it is opened.
    pub gate: ListenerGate,
    /// Set when the gateway is open.
    pub opened: watch::Sender<bool>,
    /// Records the start.
    pub events: Arc<EventBuffer>,
    pub started_at: Instant,
}

impl GatewayOpening {
    /// Opens the gateway once the worker has something to serve. No timeout opens it while the servers refuse the worker.
    pub async fn open_when_ready(mut self, before: StartCondition) {
        let resuming = matches!(before, StartCondition::Resumed);
        let mut ready = std::pin::pin!(wait_until_ready(&self.status, before, self.started_at));
        tokio::select! {
            () = &mut ready => {}
            true = async { self.refusal.wait_for(Option::is_some).await.is_ok() } => {
                // The channel closes when the worker stops.
                let _ = self.status.clone().wait_for(|status| status.assignment.is_assigned()).await;
                ready.await;
            }
        }
        self.gate.open();
        self.opened.send_replace(true);
        record_start(&self.events, &self.status, resuming);
    }
}

/// Waits until the gateway may open. A restarted worker opens soon, if possible with its last assignment ready. A new
/// one stays closed while it would answer every host with an error, so that load balancers do not find it.
async fn wait_until_ready(status: &watch::Receiver<AgentStatus>, before: StartCondition, started_at: Instant) {
    let resuming = matches!(before, StartCondition::Resumed);
    match before {
        StartCondition::Resumed if !resumes_within(status.clone(), RESUME_WAIT_MAX).await => {
            tracing::warn!(waited.ms = RESUME_WAIT_MAX.as_millis(), "not all instances and Secrets are ready again; serving the others");
        }
        StartCondition::FirstStart(endpoints) if !can_answer(endpoints.clone(), status.clone(), FIRST_WAIT_MAX).await => {
            // The assignment may have arrived and still be compiling.
            settles_within(status.clone(), time_left(SETTLE_WAIT_MAX, started_at)).await;
            tracing::warn!(
                waited.ms = started_at.elapsed().as_millis(),
                placements.assigned = status.borrow().assignment.placements().size(),
                "the assignment or the code of this node is incomplete after the timeout; serving the ready instances"
            );
        }
        StartCondition::Resumed | StartCondition::FirstStart(_) => {}
    }
    tracing::info!(resuming, took.ms = started_at.elapsed().as_millis(), "the worker serves");
}

/// Reports to the supervisor that the worker serves, once its gateway is open and the whole last assignment is ready:
/// after an upgrade all code may have to be compiled again. Never returns, because the worker treats the end of a task
/// as a failure.
pub async fn report_when_ready(
    supervisor: SupervisorLink,
    status: watch::Receiver<AgentStatus>,
    mut is_open: watch::Receiver<bool>,
    started_at: Instant,
) {
    // The channel closes when the worker stops first.
    if is_open.wait_for(|is_open| *is_open).await.is_ok() {
        if !settles_within(status, time_left(SETTLE_WAIT_MAX, started_at)).await {
            tracing::warn!(
                waited.ms = started_at.elapsed().as_millis(),
                "not all assigned instances are ready; the node is reported as ready"
            );
        }
        supervisor.report_listening().await;
    }
    std::future::pending().await
}

/// The rest of `most` since the worker started.
fn time_left(most: Duration, started_at: Instant) -> Duration {
    most.saturating_sub(started_at.elapsed())
}

fn record_start(events: &EventBuffer, status: &watch::Receiver<AgentStatus>, resuming: bool) {
    let ready = status.borrow().assignment.placements().values().filter(|local| local.state == PlacementState::Ready).count();
    let instances = match (ready, resuming) {
        (0, _) => String::new(),
        (_, true) => format!(", {ready} instances resumed"),
        (_, false) => format!(" with {ready} instances"),
    };
    let message = format!("the worker serves as process {}{instances}", std::process::id());
    events.record(ReportedEventKind::WorkerStarted, None, message);
}

/// Whether the endpoint table and the assignment arrive `within` that time, so that requests can be answered.
async fn can_answer(mut endpoints: watch::Receiver<Endpoints>, mut status: watch::Receiver<AgentStatus>, within: Duration) -> bool {
    let served = async {
        let is_known = endpoints.wait_for(|endpoints| matches!(endpoints, Endpoints::Known(_))).await.is_ok();
        is_known && status.wait_for(|status| status.assignment.is_assigned()).await.is_ok()
    };
    timeout(within, served).await.unwrap_or(false)
}

/// Whether the whole last assignment is ready `within` that time.
async fn settles_within(mut status: watch::Receiver<AgentStatus>, within: Duration) -> bool {
    timeout(within, status.wait_for(|status| status.settled && status.assignment.is_assigned())).await.is_ok()
}

/// As [`settles_within`], and the Secrets are here. They are never on disk. `secret_wait.rs` handles Secrets that are late.
async fn resumes_within(mut status: watch::Receiver<AgentStatus>, within: Duration) -> bool {
    timeout(within, status.wait_for(|status| status.settled && status.has_secrets)).await.is_ok()
}

#[cfg(test)]
mod tests {
    use api::node::Wanted;

    use super::*;
    use crate::{
        assignment::{endpoints::EndpointTable, state::AssignmentState},
        fixtures::{assignment, place},
    };

    #[tokio::test(start_paused = true)]
    async fn restarted_node_waits_a_limited_time_for_its_secrets() {
        for (has_secrets, expected) in [(true, Duration::ZERO), (false, RESUME_WAIT_MAX)] {
            let (_sender, status) = watch::channel(AgentStatus { settled: true, has_secrets, ..AgentStatus::default() });
            let begin = tokio::time::Instant::now();
            wait_until_ready(&status, StartCondition::Resumed, Instant::now()).await;
            assert_eq!(begin.elapsed(), expected);
        }
    }

    /// Goal: a new node opens as soon as it or other nodes can answer, and not before.
    #[tokio::test]
    async fn new_node_opens_when_endpoints_or_instances_are_known() {
        let mut assigned = AssignmentState::default();
        assigned.accept(assignment(1, vec![place("hello/web", 1, 1, Wanted::Run)]).into()).unwrap();
        let mut empty = AssignmentState::default();
        empty.accept(assignment(1, Vec::new()).into()).unwrap();
        let unassigned = AssignmentState::default();
        let known = Endpoints::Known(EndpointTable::default());
        for (assignment, endpoints, expected) in
            [(&assigned, &known, true), (&empty, &known, true), (&unassigned, &known, false), (&empty, &Endpoints::Pending, false)]
        {
            let (_sender, status) = watch::channel(AgentStatus { assignment: assignment.clone(), ..AgentStatus::default() });
            let (_endpoints, receiver) = watch::channel(endpoints.clone());
            assert_eq!(can_answer(receiver, status, Duration::ZERO).await, expected, "{:?} {endpoints:?}", assignment.generation());
        }
    }
}
