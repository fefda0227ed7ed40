//! Worlds in which servers go back in time. States, assignment streams and the checks of history come from the product. The true history
//! of each state is kept beside it, as a list of unique entry numbers.

use std::collections::BTreeMap;

use api::node::{AssignedApp, AssignmentPosition};
use control::views::{
    app_cache::AppCache,
    assignment_table::AssignmentTable,
    history::{Resumption, decide},
    sent_assignment::{SentAssignment, decoded},
};
use futures_util::FutureExt;
use model::{
    history::{LogPosition, TimelineId},
    id::{AppId, Digest, Timestamp},
};
use state::{Command, FOUNDER, State, command::CommandV1};

use super::{manifests, worker::Sources, world::World};
use crate::random::Random;

const EVENTS: u32 = 120;
const SERVERS: usize = 3;
const WORKERS: usize = 4;

/// A planted bug, which shows that a guarantee is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryBug {
    /// Workers send their index without its timeline, and servers resume from it.
    ComparesIndexes,
    /// A server answers in place of the leader.
    TrustsAnyServer,
}

#[derive(Debug, Default)]
pub struct HistoryOutcome {
    pub violations: Vec<String>,
    /// How often a worker has discarded its assignment.
    pub resets: u32,
}

#[derive(Clone)]
struct Log {
    state: State,
    entries: Vec<u64>,
}

struct Server {
    log: Log,
    timeline: TimelineId,
    table: AssignmentTable,
    apps: AppCache,
}

#[derive(Default)]
struct Worker {
    stream: AssignmentPosition,
    timeline: Option<TimelineId>,
    apps: BTreeMap<AppId, AssignedApp>,
    entries: Vec<u64>,
}

/// Runs the world of `seed`. The first server leads; the others lag, or keep a lost history for a while.
pub fn run_with_lost_history(seed: u64, bug: Option<HistoryBug>) -> HistoryOutcome {
    let mut random = Random::new(seed);
    let mut world = World::new(random.fork(), None);
    world.join(true, "", false, 16 << 30);
    let mut first = Server::start(Log { state: world.cluster.state.clone(), entries: Vec::new() }, &mut random);
    first.deploy(&mut random);
    let mut copies = vec![first.log];
    let mut servers: [Server; SERVERS] = std::array::from_fn(|_| Server::start(copies[0].clone(), &mut random));
    let mut workers: [Worker; WORKERS] = Default::default();
    let mut outcome = HistoryOutcome::default();
    for _ in 0..EVENTS {
        let chosen = random.below(SERVERS as u64) as usize;
        match random.below(16) {
            0..5 => servers[0].deploy(&mut random),
            5 => copies.push(servers[chosen].log.clone()),
            6 | 7 => servers[chosen] = Server::start(random.pick(&copies).expect("there is a copy"), &mut random),
            8 | 9 => servers[chosen] = Server::start(servers[0].log.clone(), &mut random),
            10 if servers[chosen].log.entries == servers[0].log.entries => servers.swap(0, chosen),
            _ => {
                let leader = random.chance(800).then_some(&servers[0]);
                workers[random.below(WORKERS as u64) as usize].connect(&servers[chosen], leader, bug, &mut outcome);
            }
        }
    }
    let mut expected = Worker::default();
    expected.follow(&servers[0]);
    assert!(!expected.apps.is_empty(), "the assignments of this world are empty");
    for worker in &mut workers {
        (0..2).for_each(|_| worker.connect(&servers[0], Some(&servers[0]), bug, &mut outcome));
        if worker.apps != expected.apps {
            outcome.violations.push("a worker ends without the current assignment".to_owned());
        }
    }
    outcome
}

impl Server {
    fn start(log: Log, random: &mut Random) -> Self {
        let (mut table, apps) = (AssignmentTable::default(), AppCache::default());
        table.update(&log.state, &Sources(&apps));
        Self { log, timeline: TimelineId(random.number()), table, apps }
    }

    /// Deploys and places a new revision of one of a few apps, so that histories use the same numbers for different code.
    fn deploy(&mut self, random: &mut Random) {
        let (name, source, at) = (format!("app{}", random.below(6)), Digest::of(&random.number().to_le_bytes()), Timestamp(0));
        let web = format!("{{source: \"{source}\", scale: {{perNode: true}}}}");
        let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}");
        self.write(Command::user(at, "ana", manifests::change(&text, &self.log.state)), random);
        let plan = scheduler::plan(&self.log.state, &Default::default(), at);
        self.write(Command::V1(CommandV1::ApplyPlan(plan)), random);
    }

    fn write(&mut self, command: Command, random: &mut Random) {
        let state = &mut self.log.state;
        let command = state.on_timeline(self.timeline, command);
        // A refused command is an entry too.
        let _ = state.apply(state.index().next(), &command);
        self.log.entries.push(random.number());
        self.table.update(state, &Sources(&self.apps));
    }
}

impl Worker {
    /// `leader` is absent while `server` reaches no majority.
    fn connect(&mut self, server: &Server, leader: Option<&Server>, bug: Option<HistoryBug>, outcome: &mut HistoryOutcome) {
        let timeline = self.timeline.filter(|_| bug != Some(HistoryBug::ComparesIndexes));
        let held = self.stream.checked.map(|index| LogPosition { timeline, index });
        let judge = if bug == Some(HistoryBug::TrustsAnyServer) { Some(server) } else { leader };
        let ask_leader = |asked| std::future::ready(judge.map(|judge| judge.log.state.contains(asked)));
        let decided = decide(&server.log.state, held, false, ask_leader).now_or_never().expect("the leader answers at once");
        let is_current = |entries: &[u64]| leader.map(|leader| leader.log.entries.starts_with(entries));
        let violation = match decided {
            Resumption::Resume | Resumption::Full if !server.log.entries.starts_with(&self.entries) => Some("a worker mixes two histories"),
            Resumption::Full if held.is_none() && is_current(&server.log.entries) == Some(false) => {
                Some("a new worker gets a lost history")
            }
            Resumption::Reset if is_current(&self.entries) != Some(false) => Some("a worker discards its assignment for a stale server"),
            _ => None,
        };
        outcome.violations.extend(violation.map(str::to_owned));
        match decided {
            Resumption::Resume => self.follow(server),
            Resumption::Full if bug == Some(HistoryBug::ComparesIndexes) => self.follow(server),
            Resumption::Full => {
                self.stream.since = None;
                self.follow(server);
            }
            Resumption::TryAnother => {}
            Resumption::Reset => {
                *self = Self::default();
                outcome.resets += 1;
            }
        }
    }

    /// The assignments are small enough for one part.
    fn follow(&mut self, server: &Server) {
        let part =
            SentAssignment::new(FOUNDER, self.stream, api::node::Scope::Cluster).next_part(server.table.snapshot(), &Sources(&server.apps));
        let part = decoded(&part.expect("a stream has a first part"));
        self.stream.advance(&part);
        self.timeline = part.cluster.and_then(|cluster| cluster.timeline);
        self.apps.retain(|app, _| part.since.is_some() && !part.gone.contains(app));
        self.apps.extend(part.apps.into_iter().map(|app| (app.app.clone(), app)));
        self.entries.clone_from(&server.log.entries);
    }
}
