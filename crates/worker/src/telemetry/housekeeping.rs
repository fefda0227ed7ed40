//! Periodic tasks: removes log counters of deleted components, reports trapping guests, failing components and failing targets, and
//! records the traffic.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use api::node::ReportedEventKind;
use logs::LogStore;
use model::id::{ComponentId, Generation, Timestamp};
use runtime::ComponentMetricsSnapshot;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    assignment::state::AgentStatus,
    clock,
    event_buffer::EventBuffer,
    limits::{HOUSEKEEPING_EVERY, TRAP_EVENT_EVERY},
    programs::engine::Engine,
    telemetry::{failing_components::FailingComponents, recent_failures::FailureWindows, traffic_history::TrafficHistory},
};

pub struct Housekeeping<E> {
    pub status: watch::Receiver<AgentStatus>,
    pub logs: Arc<LogStore>,
    /// Has the counters of guests.
    pub engine: Arc<E>,
    /// Has the counters of requests.
    pub traffic: gateway::Metrics,
    /// Receives samples of those counters.
    pub history: watch::Sender<TrafficHistory>,
    /// Receives the events.
    pub events: Arc<EventBuffer>,
}

/// The trap counter of each component at the last check, and the time of its last event.
#[derive(Debug, Default)]
struct TrapEvents(BTreeMap<ComponentId, (u64, Option<Instant>)>);

impl<E: Engine> Housekeeping<E> {
    pub async fn run(self) {
        let mut ticks = interval(HOUSEKEEPING_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut kept_for = None;
        let mut traps = TrapEvents::default();
        let mut failing = FailingComponents::default();
        let mut windows = FailureWindows::default();
        loop {
            let now = tokio::select! {
                now = ticks.tick() => now,
                targets = self.engine.next_failed_targets() => {
                    self.events.set_failed_targets(targets);
                    continue;
                }
            };
            kept_for = self.forget_removed_components(kept_for);
            for (component, count) in traps.update(&self.engine.counters(), now) {
                let message = trap_message(&component, count);
                self.events.record(ReportedEventKind::GuestsTrapped, Some(component), message);
            }
            let counters = self.traffic.stats().components;
            // The requests of a sample ended at any time since the last one.
            let middle = Timestamp(clock::now().0.saturating_sub(HOUSEKEEPING_EVERY.as_secs() * 1_000 / 2));
            self.history.send_modify(|history| history.record(&counters, middle));
            let status = self.status.borrow();
            let serving = |component: &ComponentId| status.assignment.apps().get(&component.app)?.serving;
            self.events.set_recent_failures(windows.update(&counters, serving, clock::now()));
            self.events.set_failing(failing.update(counters, serving, now));
        }
    }

    /// Removes the counters of components that are not assigned. `kept_for` is the generation for which this was done
    /// last.
    fn forget_removed_components(&self, kept_for: Option<Generation>) -> Option<Generation> {
        let status = self.status.borrow();
        let _ = status.assignment.node()?;
        let generation = status.assignment.generation();
        if kept_for != Some(generation) {
            let programs = status.assignment.apps().values().flat_map(|part| &part.programs);
            let assigned: HashSet<_> = programs.map(|program| &program.component).collect();
            self.logs.retain(&assigned);
        }
        Some(generation)
    }
}

/// The message for `count` trapped guests of `component`.
fn trap_message(component: &ComponentId, count: u64) -> String {
    let plural = if count == 1 { "guest" } else { "guests" };
    let seconds = HOUSEKEEPING_EVERY.as_secs();
    let ComponentId { app, component } = component;
    format!("{count} {plural} trapped within {seconds} s; `shoal logs {}/{component}{}` shows why", app.name, app.namespace.within())
}

impl TrapEvents {
    /// The components with new traps and no recent event, and the number of traps.
    fn update(&mut self, counters: &[(ComponentId, ComponentMetricsSnapshot)], now: Instant) -> Vec<(ComponentId, u64)> {
        let mut before = std::mem::take(&mut self.0);
        let mut begun = Vec::new();
        for (component, reading) in counters.iter().filter(|(_, reading)| reading.traps > 0) {
            let (known, mut told_at) = before.remove(component).unwrap_or_default();
            let grown = reading.traps.saturating_sub(known);
            if grown > 0 && told_at.is_none_or(|at| now.duration_since(at) >= TRAP_EVENT_EVERY) {
                told_at = Some(now);
                begun.push((component.clone(), grown));
            }
            self.0.insert(component.clone(), (reading.traps, told_at));
        }
        begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_message_has_working_logs_command() {
        let message = |component: &str, count| trap_message(&component.parse().unwrap(), count);
        assert_eq!(message("hello/web", 1), "1 guest trapped within 5 s; `shoal logs hello/web` shows why");
        assert_eq!(message("team/hello/web", 2), "2 guests trapped within 5 s; `shoal logs hello/web -n team` shows why");
    }

    #[test]
    fn trap_events_are_rate_limited() {
        let mut traps = TrapEvents::default();
        let start = Instant::now();
        let mut look = |seconds: u64, count: u64| {
            let reading = ComponentMetricsSnapshot { traps: count, ..ComponentMetricsSnapshot::default() };
            let counters = [("hello/web".parse().unwrap(), reading), ("quiet/web".parse().unwrap(), ComponentMetricsSnapshot::default())];
            let events = traps.update(&counters, start + std::time::Duration::from_secs(seconds));
            events.into_iter().map(|(component, count)| format!("{component} {count}")).collect::<Vec<_>>()
        };
        let nothing: [&str; 0] = [];
        assert_eq!(look(0, 0), nothing);
        assert_eq!(look(5, 3), ["hello/web 3"]);
        assert_eq!(look(10, 3), nothing);
        assert_eq!(look(15, 900), nothing, "the same burst");
        assert_eq!(look(400, 900), nothing, "it is over");
        assert_eq!(look(405, 901), ["hello/web 1"]);
        assert_eq!(look(410, 2), nothing, "counted anew");
    }
}
