//! Cron triggers: which step each timer takes now, and when the next one is due. Pure; `server` writes the steps and makes the calls.

use std::collections::{BTreeMap, BTreeSet};

use api::{mesh::CronFailure, time::Time};
use model::{
    cron::{CronTrigger, Schedule, TimerId},
    id::{NodeId, Timestamp},
};
use state::{
    AppFeature, AppRecord, State,
    command::{AdvanceTimer, Availability, TimerStep},
    record::{CronRun, RunPhase, Timer},
};

#[cfg(test)]
mod tests;

/// After an outage the latest missed time still runs if it is younger. A timer is also kept this long after its trigger is gone.
const CATCH_UP_MILLIS: u64 = 3_600_000;

/// The pause after the first failed attempt, and the longest: those of messages.
const RETRY_MILLIS: (u64, u64) = (1_000, 300_000);

/// The triggers of the serving revision of `app`, by timer.
pub fn triggers<'a>(state: &'a State, app: &AppRecord) -> BTreeMap<TimerId, Vec<&'a CronTrigger>> {
    let revision = app.routed_revision().filter(|_| !app.is_deleting).and_then(|number| state.revision(&app.id, number));
    let mut timers = BTreeMap::<_, Vec<_>>::new();
    for (name, trigger) in revision.iter().flat_map(|revision| revision.frozen.cron()) {
        timers.entry(TimerId { component: app.id.component(name.clone()), path: trigger.path.clone() }).or_default().push(trigger);
    }
    timers
}

/// The first time of any of `triggers` after `time`.
pub fn next_time(triggers: &[&CronTrigger], time: Timestamp) -> Option<Timestamp> {
    next_of(&parsed(triggers), time)
}

fn parsed(triggers: &[&CronTrigger]) -> Vec<Schedule> {
    triggers.iter().filter_map(|trigger| trigger.parse().ok()).collect()
}

fn next_of(schedules: &[Schedule], time: Timestamp) -> Option<Timestamp> {
    schedules.iter().filter_map(|schedule| schedule.next_after(time)).min()
}

/// What the leader writes now, and when it has to decide again without a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub steps: Vec<AdvanceTimer>,
    pub next: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub struct Planner {
    next_times: NextTimes<TimerId>,
}

/// Remembers the next time of each timer, with the schedules and the passed time that it follows from: most decisions find nothing due.
#[derive(Debug)]
pub(crate) struct NextTimes<K>(BTreeMap<K, (String, Timestamp, Option<Timestamp>)>);

/// What a schedule asks for.
pub(crate) enum Due {
    /// Nothing until then.
    At(Timestamp),
    /// Times were missed.
    Skip { until: Timestamp, reason: String },
    /// A run for this time.
    Now(Timestamp),
}

impl<K> Default for NextTimes<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> NextTimes<K> {
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.0.retain(|id, _| is_kept(id));
    }

    /// `text` stands for `triggers`, and no time up to `passed` runs. `None` if no further time comes.
    pub(crate) fn due(&mut self, id: &K, text: &str, triggers: &[&CronTrigger], passed: Timestamp, now: Timestamp) -> Option<Due> {
        if self.0.get(id).is_none_or(|(known, after, _)| (known.as_str(), *after) != (text, passed)) {
            self.0.insert(id.clone(), (text.to_owned(), passed, next_time(triggers, passed)));
        }
        let first = self.0.get(id)?.2?;
        if first > now {
            return Some(Due::At(first));
        }
        let (schedules, oldest) = (parsed(triggers), passed.max(Timestamp(now.0.saturating_sub(CATCH_UP_MILLIS))));
        let due = std::iter::successors(Some(oldest), |time| next_of(&schedules, *time)).skip(1).take_while(|time| *time <= now);
        let missed = format!("the cluster had no leader at {}", Time::from(first));
        Some(match due.last() {
            None => Due::Skip { until: now, reason: format!("{missed}, and that is more than an hour ago") },
            Some(time) if time > first => {
                Due::Skip { until: Timestamp(time.0 - 1), reason: format!("{missed}; only the latest missed time is caught up") }
            }
            Some(time) => Due::Now(time),
        })
    }
}

enum Next {
    Step(TimerStep),
    At(Timestamp),
}

impl Planner {
    /// One step at most for each timer. Calls avoid the nodes in `unfit`.
    pub fn decide(&mut self, state: &State, unfit: &BTreeSet<NodeId>, now: Timestamp) -> Decision {
        let mut decision = Decision::default();
        let mut wanted: BTreeMap<_, _> = state.apps_with(AppFeature::Cron).flat_map(|app| triggers(state, app)).collect();
        self.next_times.retain(|id| wanted.contains_key(id));
        for (id, _) in state.timers() {
            wanted.entry(id.clone()).or_default();
        }
        for (id, triggers) in wanted {
            let schedules = triggers.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
            let candidates = match state.timer(&id).filter(|timer| timer.schedules == schedules) {
                None => [Some(Next::Step(TimerStep::Arm { schedules })), None],
                Some(timer) if triggers.is_empty() => [wind_up(timer, now), None],
                Some(timer) => {
                    [attempt(state, &id, timer, unfit, now), self.fire(&id, timer, &triggers, now).filter(|_| !state.is_drill())]
                }
            };
            for next in candidates.into_iter().flatten() {
                match next {
                    Next::At(time) => decision.next = decision.next.into_iter().chain([time]).min(),
                    Next::Step(step) => {
                        decision.steps.push(AdvanceTimer { timer: id, at: now, step });
                        break;
                    }
                }
            }
        }
        decision
    }

    fn fire(&mut self, id: &TimerId, timer: &Timer, triggers: &[&CronTrigger], now: Timestamp) -> Option<Next> {
        Some(match (self.next_times.due(id, &timer.schedules, triggers, timer.passed, now)?, timer.open_run()) {
            (Due::At(time), _) => Next::At(time),
            (Due::Skip { until, reason }, _) => Next::Step(TimerStep::Skip { until, reason }),
            (Due::Now(time), Some(run)) => Next::Step(TimerStep::Skip {
                until: time,
                reason: format!("at {} the run of {} had not ended", Time::from(time), Time::from(run.time)),
            }),
            (Due::Now(time), None) => Next::Step(TimerStep::Fire { time }),
        })
    }
}

/// The next attempt of an open run. It goes to a node with an instance, which alone can make the call, and to another one than the last.
fn attempt(state: &State, id: &TimerId, timer: &Timer, unfit: &BTreeSet<NodeId>, now: Timestamp) -> Option<Next> {
    let run = timer.open_run()?;
    let RunPhase::Due(due) = run.phase else { return None };
    if due > now {
        return Some(Next::At(due));
    }
    if is_volume_borrowed(state, id) {
        return None;
    }
    let placed = state.placements_of(&id.component.app).filter(|one| one.instance.component == id.component && one.stopping.is_none());
    let hosts: BTreeSet<NodeId> = placed.map(|placement| placement.node).collect();
    let rank = |node: &state::NodeRecord| (unfit.contains(&node.id), !hosts.contains(&node.id), node.availability == Availability::Drained);
    let workers = || state.nodes().filter(|node| node.is_worker());
    let best = workers().map(rank).min()?;
    let nodes: Vec<NodeId> = workers().filter(|node| rank(node) == best).map(|node| node.id).collect();
    let node = nodes[((run.id.0 + u64::from(run.attempt)) % nodes.len() as u64) as usize];
    Some(Next::Step(TimerStep::Begin { run: run.id, attempt: run.attempt + 1, node }))
}

/// Whether a transfer, a Job or a release has stopped the component of the timer. An attempt would then fail without reaching it.
fn is_volume_borrowed(state: &State, id: &TimerId) -> bool {
    let app = &id.component.app;
    let revision = state.app(app).and_then(AppRecord::routed_revision).and_then(|number| state.revision(app, number));
    let volume = revision.and_then(|revision| state.volume_in(&app.namespace, revision.frozen.volume(&id.component.component)?));
    let is_other =
        |holder: &state::Placement| holder.instance.component.app != *app || Some(holder.revision) != revision.map(|one| one.number);
    volume.is_some_and(|volume| volume.transfer.is_some() || state.volume_holder(volume).is_some_and(is_other))
}

/// For a timer whose trigger is gone. A call that is under way may finish.
fn wind_up(timer: &Timer, now: Timestamp) -> Option<Next> {
    let forget_at = Timestamp(timer.passed.0.saturating_add(CATCH_UP_MILLIS));
    match timer.open_run() {
        Some(CronRun { phase: RunPhase::Due(_), id, attempt, .. }) => {
            let failure = Some("its trigger was removed".to_owned());
            Some(Next::Step(TimerStep::End { run: *id, attempt: *attempt, failure, retry_at: None }))
        }
        Some(_) => None,
        None if forget_at > now => Some(Next::At(forget_at)),
        None => Some(Next::Step(TimerStep::Forget)),
    }
}

/// The step that records the result of the current attempt of `run`.
pub fn end(state: &State, id: &TimerId, run: &CronRun, failure: Option<CronFailure>, now: Timestamp) -> AdvanceTimer {
    let triggers = state.app(&id.component.app).and_then(|app| triggers(state, app).remove(id)).unwrap_or_default();
    let is_due = |trigger: &&&CronTrigger| next_time(&[**trigger], Timestamp(run.time.0.saturating_sub(1))) == Some(run.time);
    let retries = triggers.iter().find(is_due).or(triggers.first()).map_or(0, |trigger| trigger.retries);
    let pause = (RETRY_MILLIS.0 << run.attempt.saturating_sub(1).min(20)).min(RETRY_MILLIS.1);
    let retry_at = failure.as_ref().filter(|failure| failure.is_transient && run.attempt <= retries).map(|_| Timestamp(now.0 + pause));
    let step = TimerStep::End { run: run.id, attempt: run.attempt, failure: failure.map(|failure| failure.message), retry_at };
    AdvanceTimer { timer: id.clone(), at: now, step }
}
