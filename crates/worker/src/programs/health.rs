//! Health checks: a request at regular intervals, sent to a sandbox directly, so that it counts neither as traffic nor
//! as load. Owns the schedule and the thresholds; the agent changes the routing table.

use std::{collections::BTreeMap, sync::Arc};

use api::node::{AssignedProgram, Wanted};
use model::{health::HttpCheck, quantity::Millis};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    assignment::{next_step::PlacementState, state::ProgramKey},
    limits::HEALTH_CHANGES_MAX,
    programs::engine::CheckOutcome,
};

pub trait HealthProber: Send + Sync + 'static {
    /// Sends one check to the instance `ordinal` of the program `key`.
    fn send_check(self: &Arc<Self>, key: &ProgramKey, ordinal: u32, check: &HttpCheck) -> impl Future<Output = CheckOutcome> + Send;
}

/// The health of a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// The first check has not ended.
    Unknown,
    /// Its instances may have traffic.
    Healthy,
    /// Its instances get no traffic.
    Unhealthy {
        /// What the instances wait for.
        message: String,
    },
}

impl Health {
    /// The state of a placement that has started.
    fn placement_state(&self) -> PlacementState {
        match self {
            Self::Unknown => PlacementState::Checking,
            Self::Healthy => PlacementState::Ready,
            Self::Unhealthy { message } => PlacementState::Unhealthy { message: message.clone() },
        }
    }
}

/// Turns the results of checks into a health.
#[derive(Debug)]
struct HealthTracker {
    unhealthy_after: u32,
    /// Consecutive failures.
    failures: u32,
    health: Health,
}

impl HealthTracker {
    /// Takes the next result; returns the health if it changed.
    fn record(&mut self, outcome: CheckOutcome, subject: &str) -> Option<&Health> {
        let next = match outcome {
            CheckOutcome::Skipped => return None,
            CheckOutcome::Passed => {
                self.failures = 0;
                Health::Healthy
            }
            CheckOutcome::Failed { how } => {
                self.failures = self.failures.saturating_add(1);
                // An instance without traffic loses nothing by the first failure, and its users see the reason at once.
                if self.health == Health::Healthy && self.failures < self.unhealthy_after {
                    return None;
                }
                Health::Unhealthy { message: format!("waits for {subject} {how}") }
            }
        };
        let changed = self.health != next;
        self.health = next;
        changed.then_some(&self.health)
    }
}

/// The health of every checked program. Without checks it holds nothing and does nothing.
pub struct HealthChecks<A> {
    programs: Arc<A>,
    checked: BTreeMap<ProgramKey, CheckedProgram>,
    /// Numbers the tasks.
    begun: u64,
    changes: (mpsc::Sender<HealthChange>, mpsc::Receiver<HealthChange>),
}

/// A program has another health.
struct HealthChange {
    key: ProgramKey,
    task: u64,
    health: Health,
}

struct CheckedProgram {
    task: u64,
    check: HttpCheck,
    /// The instance that is checked for all instances of the program on this node.
    ordinal: u32,
    health: Health,
    _handle: AbortOnDropHandle<()>,
}

impl<A: HealthProber> HealthChecks<A> {
    pub fn new(programs: Arc<A>) -> Self {
        Self { programs, checked: BTreeMap::new(), begun: 0, changes: mpsc::channel(HEALTH_CHANGES_MAX) }
    }

    /// Whether `program` is checked now or is to be.
    pub fn applies_to(&self, program: &AssignedProgram) -> bool {
        program.health.is_some()
            || program.upstream.is_some()
            || (!self.checked.is_empty() && self.checked.contains_key(&ProgramKey::of(program)))
    }

    /// Checks `program` as it is assigned now, beginning with the health `first` when it is new. Returns the state of
    /// its started placements.
    pub fn track(&mut self, program: &AssignedProgram, first: Health) -> PlacementState {
        let running = program.placements.iter().find(|placement| placement.wanted == Wanted::Run).filter(|_| !program.has_known_targets);
        let is_upstream = program.upstream.is_some();
        let poll = is_upstream.then(upstream_poll);
        let Some((check, placement)) = poll.as_ref().or(program.health.as_ref().map(|health| &health.http)).zip(running) else {
            if self.applies_to(program) {
                self.checked.remove(&ProgramKey::of(program));
            }
            return PlacementState::Ready;
        };
        let key = ProgramKey::of(program);
        let ordinal = placement.ordinal;
        let known = self.checked.get(&key);
        if let Some(known) = known.filter(|known| known.check == *check && known.ordinal == ordinal) {
            return known.health.placement_state();
        }
        let health = known.map_or(first, |known| known.health.clone());
        let tracker = HealthTracker { unhealthy_after: check.unhealthy_after, failures: 0, health: health.clone() };
        self.begun += 1;
        let task = self.begun;
        let check = check.clone();
        let state = health.placement_state();
        let checker =
            HealthChecker { programs: self.programs.clone(), key: key.clone(), task, check: check.clone(), ordinal, tracker, is_upstream };
        let handle = AbortOnDropHandle::new(tokio::spawn(checker.run(self.changes.0.clone())));
        self.checked.insert(key, CheckedProgram { task, check, ordinal, health, _handle: handle });
        state
    }

    /// Ends the checks of a program.
    pub fn stop(&mut self, key: &ProgramKey) {
        self.checked.remove(key);
    }

    /// Waits for the next program whose health changes; returns the new state of its placements.
    pub async fn next_change(&mut self) -> (ProgramKey, PlacementState) {
        loop {
            let HealthChange { key, task, health } = self.changes.1.recv().await.expect("`self` has a sender");
            // The check may have ended or restarted meanwhile.
            if let Some(checked) = self.checked.get_mut(&key).filter(|checked| checked.task == task) {
                let state = health.placement_state();
                checked.health = health;
                return (key, state);
            }
        }
    }
}

/// Names `check` in a message, between "waits for" and how it failed.
pub fn check_subject(check: &HttpCheck) -> String {
    if check.path.is_empty() { "a target:".to_owned() } else { format!("the health check GET {},", check.path) }
}

/// Asks a proxy, which checks its targets itself, whether one of them is up. It sends no request, so it has no path.
pub fn upstream_poll() -> HttpCheck {
    HttpCheck { path: String::new(), interval: Millis(100), timeout: Millis(100), unhealthy_after: 1 }
}

struct HealthChecker<A> {
    programs: Arc<A>,
    key: ProgramKey,
    task: u64,
    check: HttpCheck,
    ordinal: u32,
    tracker: HealthTracker,
    is_upstream: bool,
}

impl<A: HealthProber> HealthChecker<A> {
    /// Checks until it is dropped. An upstream stays ready once it is: its proxy then answers with the error of the targets,
    /// and serves again as soon as a target does.
    async fn run(mut self, changes: mpsc::Sender<HealthChange>) {
        let subject = check_subject(&self.check);
        while !(self.is_upstream && self.tracker.health == Health::Healthy) {
            let outcome = self.programs.send_check(&self.key, self.ordinal, &self.check).await;
            if let Some(health) = self.tracker.record(outcome, &subject) {
                let ProgramKey { component, revision } = &self.key;
                match health {
                    Health::Unhealthy { message } => {
                        tracing::warn!(component = %component, revision = %revision, waits = message, "a program is unhealthy");
                    }
                    _ => tracing::info!(component = %component, revision = %revision, "a program is healthy"),
                }
                let change = HealthChange { key: self.key.clone(), task: self.task, health: health.clone() };
                if changes.send(change).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(self.check.interval.duration()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the first success gives traffic, only consecutive failures take it away, and one success gives it back.
    /// Method: results as letters (passed, failed, skipped), and the change after each.
    #[test]
    fn unhealthy_after_consecutive_failures_healthy_after_one_success() {
        let check = |unhealthy_after: u32, outcomes: &str, expected: &str| {
            let mut tracker = HealthTracker { unhealthy_after, failures: 0, health: Health::Unknown };
            let changes = outcomes.chars().map(|outcome| {
                let outcome = match outcome {
                    'p' => CheckOutcome::Passed,
                    's' => CheckOutcome::Skipped,
                    _ => CheckOutcome::Failed { how: "which answered 503".to_owned() },
                };
                match tracker.record(outcome, "/health") {
                    None => '.',
                    Some(Health::Healthy) => '+',
                    Some(_) => '-',
                }
            });
            assert_eq!(changes.collect::<String>(), expected, "{outcomes}");
        };
        check(3, "pppp", "+...");
        check(3, "ffpff", "-.+..");
        check(3, "pffpffp", "+......");
        check(3, "pfffffp", "+..-..+");
        check(3, "pffsfp", "+...-+");
        check(1, "pfpf", "+-+-");
        check(3, "ssps", "..+.");
    }

    #[test]
    fn message_has_latest_failure() {
        let mut tracker = HealthTracker { unhealthy_after: 1, failures: 0, health: Health::Healthy };
        let mut failed = |how: &str| tracker.record(CheckOutcome::Failed { how: how.to_owned() }, "the health check GET /health,").cloned();
        let message = "waits for the health check GET /health, which answered 503".to_owned();
        assert_eq!(failed("which answered 503"), Some(Health::Unhealthy { message }));
        assert_eq!(failed("which answered 503"), None);
        assert!(failed("which answered 500").is_some());
    }
}
