//! Prometheus metrics of the control plane. Labels must not contain texts that clients choose.

use axum::http::{Method, StatusCode};
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use state::{
    State,
    command::{Plan, PlanStep, ReleaseStep, RunOutcome, StopCause, TimerStep},
};

/// Clones share the counters.
#[derive(Debug, Default, Clone)]
pub(crate) struct Metrics {
    /// Commands proposed to the log.
    pub(crate) proposals: Counter,
    /// Checkpoints at which no majority had the same state.
    pub(crate) divergences: Counter,
    pub(crate) elections: Counter,
    pub(crate) endpoint_changes: Counter,
    pub(crate) load_reports: Counter,
    pub(crate) placements: Counter,
    pub(crate) moves: Counter,
    rollbacks: Counter,
    cron_succeeded: Counter,
    cron_failed: Counter,
    cron_skipped: Counter,
    runs_succeeded: Counter,
    runs_failed: Counter,
    tasks_succeeded: Counter,
    pub(crate) certificates_issued: Counter,
    pub(crate) certificates_failed: Counter,
    pub(crate) certificates_missing: Gauge,
    /// Nodes whose join was rejected before a write.
    pub(crate) joins_refused: Counter,
    /// Changes that were rejected and not written.
    pub(crate) writes_refused: Counter,
    pub(crate) logins_accepted: Counter,
    pub(crate) logins_refused: Counter,
    pub(crate) logins_failed: Counter,
    pub(crate) store_reads: Counter,
    pub(crate) store_writes: Counter,
    pub(crate) store_writes_refused: Counter,
    requests: Family<Request, Counter>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Request {
    method: String,
    route: String,
    code: u32,
}

impl Metrics {
    /// Counts a response. `route` is the pattern of the path, which keeps the number of labels small.
    pub(crate) fn count_request(&self, method: &Method, route: Option<&str>, status: StatusCode) {
        let known = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE].contains(method);
        let method = if known { method.to_string() } else { "other".to_owned() };
        let label = Request { method, route: route.unwrap_or("none").to_owned(), code: status.as_u16().into() };
        self.requests.get_or_create(&label).inc();
    }

    pub(crate) fn count_timer_step(&self, step: &TimerStep) {
        match step {
            TimerStep::End { failure: None, .. } => self.cron_succeeded.inc(),
            TimerStep::End { retry_at: None, .. } => self.cron_failed.inc(),
            TimerStep::Skip { .. } => self.cron_skipped.inc(),
            _ => 0,
        };
    }

    /// Counts what the runs that were open `before` have done since.
    pub(crate) fn count_runs(&self, before: &State, after: &State) {
        for (id, earlier) in before.jobs().flat_map(|(id, job)| job.open_runs().map(move |run| (id, run))) {
            let Some(run) = after.job(id).and_then(|job| job.run(earlier.number)) else { continue };
            self.tasks_succeeded.inc_by(run.succeeded.saturating_sub(earlier.succeeded).into());
            match run.outcome.as_ref().filter(|_| run.ended_at.is_some()) {
                Some(RunOutcome::Succeeded) => self.runs_succeeded.inc(),
                Some(RunOutcome::Failed(_)) => self.runs_failed.inc(),
                Some(RunOutcome::Cancelled(_)) | None => 0,
            };
        }
    }

    /// Counts the steps of a plan that was written.
    pub(crate) fn count_plan(&self, plan: &Plan) {
        let is_move = |step: &&PlanStep| matches!(step.stopped(), Some((_, StopCause::Moved)));
        self.placements.inc_by(plan.steps.iter().filter_map(PlanStep::placed).count() as u64);
        self.moves.inc_by(plan.steps.iter().filter(is_move).count() as u64);
        let is_rollback = |step: &&PlanStep| matches!(step, PlanStep::Release { step: ReleaseStep::RollBack { .. }, .. });
        self.rollbacks.inc_by(plan.steps.iter().filter(is_rollback).count() as u64);
    }

    /// The counters in OpenMetrics format, without the end marker.
    pub(crate) fn counters(&self) -> String {
        let mut registry = Registry::with_prefix("shoal");
        registry.register("api_requests", "Requests to the API by route pattern and status", self.requests.clone());
        registry.register("log_proposals", "Commands proposed to the log", self.proposals.clone());
        let help = "Checkpoints of the log at which the members had different states without a majority";
        registry.register("state_divergences", help, self.divergences.clone());
        registry.register("member_elections", "Leaders this server has seen elected since it started", self.elections.clone());
        registry.register("endpoint_changes", "Changes of the endpoint table that workers follow", self.endpoint_changes.clone());
        registry.register("load_reports", "Load reports that this server received from workers", self.load_reports.clone());
        let help = "Instances that this server placed as the leader";
        registry.register("instance_placements", help, self.placements.clone());
        let help = "Instances that this server moved to another node as the leader, to spread them or to even out the nodes";
        registry.register("instance_moves", help, self.moves.clone());
        let help = "Releases that this server rolled back as the leader, because they failed their gate";
        registry.register("release_rollbacks", help, self.rollbacks.clone());
        registry.register("cron_runs_succeeded", "Runs of cron triggers that succeeded under this leader", self.cron_succeeded.clone());
        registry.register("cron_runs_failed", "Runs of cron triggers that failed permanently under this leader", self.cron_failed.clone());
        registry.register("cron_skips", "Times that this leader skipped scheduled runs", self.cron_skipped.clone());
        registry.register("job_runs_succeeded", "Runs of Jobs that succeeded under this leader", self.runs_succeeded.clone());
        registry.register("job_runs_failed", "Runs of Jobs that failed under this leader", self.runs_failed.clone());
        registry.register("job_tasks_succeeded", "Tasks of Jobs that succeeded under this leader", self.tasks_succeeded.clone());
        let help = "Certificates that this server got from the issuer as the leader";
        registry.register("acme_certificates_issued", help, self.certificates_issued.clone());
        registry.register("acme_orders_failed", "Orders of certificates that failed on this server", self.certificates_failed.clone());
        let help = "Hosts with `tls: auto` that have no valid certificate of the issuer; 0 on a server that is not the leader";
        registry.register("acme_certificates_missing", help, self.certificates_missing.clone());
        let help = "Joins of nodes that were rejected";
        registry.register("joins_refused", help, self.joins_refused.clone());
        registry.register("writes_refused", "Changes that were rejected and not written", self.writes_refused.clone());
        registry.register("logins_accepted", "ID tokens that were exchanged for an API token", self.logins_accepted.clone());
        registry.register("logins_refused", "ID tokens that were refused", self.logins_refused.clone());
        let help = "Logins that failed because the issuer or the leader was unavailable, or a limit was reached";
        registry.register("logins_failed", help, self.logins_failed.clone());
        registry.register("store_reads", "Reads and lists of Stores that this server answered", self.store_reads.clone());
        registry.register("store_writes", "Writes to Stores through this server", self.store_writes.clone());
        let help = "Requests to write to a Store or a Queue that were refused, for example by a condition or a full bucket or topic";
        registry.register("store_writes_refused", help, self.store_writes_refused.clone());
        let mut page = String::new();
        text::encode_registry(&mut page, &registry).expect("a String takes any text");
        page
    }
}
