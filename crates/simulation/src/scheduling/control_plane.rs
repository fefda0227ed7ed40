//! The control plane of one server: the decisions of the product, woken as `server` wakes them.

use std::sync::Arc;

use api::{load::LoadReport, node::Report, v1::WhyAnswer};
use control::{
    reconcile::{Cause, Decision, Reconciler},
    views::{
        app_cache::AppCache,
        live_reports::LiveReports,
        liveness::{Role, Via},
        load::LoadReports,
        state_view::StateView,
        why,
    },
};
use model::id::{AppId, ComponentId, Index, NodeId, Timestamp};
use scheduler::{ObservedState, moves::Move};
use state::{
    FOUNDER, State,
    command::{Plan, PlanStep, StopCause},
};

use crate::scheduling::{bug::SchedulingBug, traffic::Traffic};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Process {
    Running,
    /// Messages wait in its sockets.
    Paused {
        until: Timestamp,
    },
    /// It starts again without its memory.
    Killed {
        until: Timestamp,
    },
}

#[derive(Debug, Clone)]
pub(super) enum Message {
    Report(Box<Report>),
    Load(Box<LoadReport>),
}

pub(super) struct ControlPlane {
    pub(super) id: NodeId,
    pub(super) process: Process,
    live: LiveReports,
    loads: LoadReports,
    /// While it leads.
    reconciler: Option<Reconciler>,
    /// The state and the version of the reports at the last decision.
    decided: (Index, u64),
    /// From its workers, not yet read.
    accepted: Vec<Message>,
    /// From servers during a pause.
    unread: Vec<(NodeId, Vec<Message>)>,
    bug: Option<SchedulingBug>,
}

impl ControlPlane {
    pub(super) fn new(id: NodeId, now: Timestamp, bug: Option<SchedulingBug>) -> Self {
        let (loads, reconciler, decided, accepted, unread) = Default::default();
        Self { id, process: Process::Running, live: LiveReports::new(id, now), loads, reconciler, decided, accepted, unread, bug }
    }

    pub(super) fn interrupt(&mut self, process: Process) {
        self.process = process;
        self.reconciler.take_if(|_| matches!(process, Process::Killed { .. }));
    }

    /// Ends an interruption that is over. Returns whether this is a new process.
    pub(super) fn resume(&mut self, now: Timestamp) -> bool {
        match self.process {
            Process::Paused { until } if until <= now => self.process = Process::Running,
            Process::Killed { until } if until <= now => {
                *self = Self::new(self.id, now, self.bug);
                return true;
            }
            _ => {}
        }
        false
    }

    pub(super) fn is_leading(&self) -> bool {
        self.reconciler.is_some()
    }

    pub(super) fn moves(&self) -> impl Iterator<Item = &Move> {
        self.reconciler.iter().flat_map(Reconciler::moves)
    }

    pub(super) fn set_leading(&mut self, leads: bool, state: &State, now: Timestamp) {
        self.reconciler = leads.then(|| Reconciler::new(model::id::Digest([7; 32])).checking_plans());
        if leads && self.bug == Some(SchedulingBug::ForgetsDeadNodes) {
            state.nodes().for_each(|node| self.live.record_heartbeats(Via::Direct, [node.id], now));
        }
    }

    pub(super) fn accept(&mut self, message: Message) {
        self.accepted.push(message);
    }

    /// `None` unless it runs.
    pub(super) fn take_accepted(&mut self) -> Option<Vec<Message>> {
        (self.process == Process::Running).then(|| std::mem::take(&mut self.accepted))
    }

    /// Takes what the server `from` has accepted.
    pub(super) fn receive(&mut self, from: NodeId, messages: Vec<Message>, now: Timestamp) {
        if !matches!(self.process, Process::Killed { .. }) {
            self.unread.push((from, messages));
        }
        if self.process != Process::Running {
            return;
        }
        for (from, messages) in self.unread.drain(..) {
            let via = if from == self.id { Via::Direct } else { Via::Server(from) };
            self.live.record_heartbeats(via, [], now);
            for message in messages {
                match message {
                    Message::Report(report) => self.live.report(via, *report, now),
                    Message::Load(report) => {
                        self.live.record_load_reports(via, std::slice::from_ref(&report), now);
                        self.loads.report(*report, now);
                    }
                }
            }
        }
    }

    pub(super) fn check_liveness(&self, state: &State, has_leader: bool, now: Timestamp) {
        let role = if self.is_leading() { Role::Leader } else { Role::Follower };
        self.live.check_liveness(state, if has_leader { role } else { Role::Leaderless }, now);
    }

    pub(super) fn observed(&self, state: &State) -> ObservedState {
        let mut observed = self.live.observed(state);
        match self.bug {
            Some(SchedulingBug::NoGrace) => observed.quiet.extend(observed.unheard.clone()),
            Some(SchedulingBug::NoRebalancing) => observed.steady.clear(),
            _ => {}
        }
        observed
    }

    /// The plan that is written together with a change of `app`.
    pub(super) fn first_plan(&self, state: &State, app: &AppId, now: Timestamp) -> Plan {
        let mut observed = self.observed(state);
        self.loads.current(now).add_to(state, &mut observed);
        scheduler::plan_apps(state, &observed, now, state.app(app).into_iter())
    }

    pub(super) fn decide(&mut self, state: &State, traffic: &Traffic, now: Timestamp) -> Option<Decision> {
        let current = (state.index(), *self.live.changes().borrow());
        let cause = match std::mem::replace(&mut self.decided, current) {
            _ if now.0.is_multiple_of(1_000) => Cause::Tick,
            before if before != current => Cause::Change,
            _ => Cause::Load,
        };
        let mut load = self.loads.current(now);
        for (component, (lag, slots)) in &traffic.lag {
            let totals = load.totals.entry(component.clone()).or_default();
            (totals.lag, totals.message_slots) = (f64::from(*lag), *slots);
        }
        if self.bug == Some(SchedulingBug::MissingLoadIsZero) {
            load.reporting.extend(state.nodes().map(|node| node.id));
        }
        let observed = self.observed(state);
        let mut decision = self.reconciler.as_mut()?.decide(state, observed, &load, cause, now)?;
        self.plant_bug(state, &mut decision, cause, now);
        Some(decision)
    }

    fn plant_bug(&self, state: &State, decision: &mut Decision, cause: Cause, now: Timestamp) {
        match (self.bug, &mut decision.plan) {
            (Some(bug @ (SchedulingBug::Restless | SchedulingBug::Preempts)), None) if cause == Cause::Tick => {
                let cause = if bug == SchedulingBug::Preempts { StopCause::Preempted } else { StopCause::Unwanted };
                let stop = state.placements().filter(|one| one.should_run()).map(|one| PlanStep::StopFor {
                    placement: one.id,
                    cause,
                    why: "a bug".to_owned(),
                });
                decision.plan = Some(Plan { at: now, based_on: state.index(), steps: stop.take(1).collect() });
            }
            (Some(SchedulingBug::NoPreemption), Some(plan))
                if plan.steps.iter().any(|step| matches!(step.stopped(), Some((_, StopCause::Preempted)))) =>
            {
                decision.plan = None;
            }
            (Some(SchedulingBug::IgnoresRules), Some(plan)) => {
                for step in &mut plan.steps {
                    if let PlanStep::Place { instance, node, .. } = step
                        && state.app(&instance.component.app).is_some_and(|app| app.scale.contains_key(&instance.component.component))
                    {
                        *node = FOUNDER;
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn view(&self, state: &State, apps: &Arc<AppCache>, now: Timestamp) -> StateView {
        let (observed, reports, apps) = (self.observed(state), self.live.reports(), apps.clone());
        StateView {
            state: state.clone(),
            observed,
            reports,
            now,
            apps,
            used_memory: Default::default(),
            gateway_port: 80,
            https_port: None,
            certificate: Arc::new(|_| None),
            topics: Arc::new(|_, _| None),
        }
    }

    pub(super) fn capacity(&self, state: &State, now: Timestamp) -> api::v1::CapacityView {
        control::views::capacity::capacity_view(state, self.observed(state), &self.loads.current(now))
    }

    /// `None` if the component does not exist any more.
    pub(super) fn why(&self, state: &State, apps: &Arc<AppCache>, component: &ComponentId, now: Timestamp) -> Option<WhyAnswer> {
        let view = self.view(state, apps, now);
        let (mut answer, subject) = why::of_app(&view, &component.to_string(), |_| Ok(())).ok()?;
        why::nodes::add_faults(&mut answer, &view, &subject);
        why::capacity::add_waiting_requests(&mut answer, &view, &subject, &self.loads.current(now).totals);
        Some(answer)
    }
}
