//! Random commands that refer to what the state has, so that most of them have an effect. Logs are recorded from them.

use std::{collections::BTreeMap, fmt::Debug};

use model::{
    cron::TimerId,
    frozen::ScaleV1,
    history::TimelineId,
    id::{Index, InstanceId, Name, NodeId, Timestamp},
    job::TaskFailure,
};
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use state::{AppRecord, NodeRecord, State, command::*, named::Named};

use crate::{
    random_commands,
    support::{self, name, object},
};

pub struct Generator<'a> {
    pub state: &'a State,
    pub runner: &'a mut TestRunner,
}

impl Generator<'_> {
    /// `None` if the state lacks what the chosen command refers to.
    pub fn command(&mut self) -> Option<CommandV1> {
        let at = self.now();
        let change = match self.sample(0..100) {
            0..9 => return Some(self.sample(random_commands::command())),
            9..12 => return self.volume_command(),
            12..43 => return Some(CommandV1::ApplyPlan(Plan { at, based_on: self.state.index(), steps: vec![self.plan_step()?] })),
            43..47 => return Some(CommandV1::UpdateStatus(self.status()?)),
            47..49 => return Some(CommandV1::UpdateStatuses(vec![self.status()?, self.status()?])),
            49..54 => return self.timer_command(),
            54..63 => return self.job_command(),
            63..66 => return self.node_command(),
            66..69 => return self.leader_command(),
            69..83 => self.app_change()?,
            83..88 => self.data_change()?,
            88..93 => self.cluster_change()?,
            93..95 => return self.ledger_command(),
            95 => return Some(CommandV1::ClockStep(ClockStep { at, millis: self.pick([-60_000, 60_000])?, unnoticed_millis: 500 })),
            96 => {
                // A storage group is established once, and that has to count as its own command.
                let command = self.leader_command().filter(|command| !matches!(command, CommandV1::StorageGroup(_)))?;
                return Some(CommandV1::OnTimeline(TimelineId(self.sample(0..3_u64)), Box::new(command)));
            }
            97 => self.pick([crate::logins::put_rules(&[1]), crate::logins::login(self.state, self.state.index().0, 1, 1)])?,
            _ => self.sample(random_commands::change()),
        };
        Some(self.request(change))
    }

    fn app_change(&mut self) -> Option<Change> {
        let id = self.pick(["hello", "team/hello", "drones"])?;
        let app = support::app(id);
        let plain = support::test_app(id, self.sample(0..4u8), 1, &[]).deploy_change();
        let Change::Deploy(deploy) = plain.clone() else { return None };
        let scale = self.scale()?;
        let is_paused = self.state.app(&app).and_then(|record| record.release.as_ref()).is_some_and(|release| release.is_paused);
        let resume = self.maybe(SteerAction::Resume).filter(|_| is_paused);
        let action = resume.unwrap_or_else(|| self.sample(random_commands::steer_action()));
        Some(match self.sample(0..12) {
            0 => plain,
            1..4 => Change::DeployScaled(DeployScaled { deploy, scale }),
            4..6 => Change::SetScale(SetScale { app, scale }),
            6 => Change::UndoScaled(UndoScaled { undo: Undo { app, to: None }, scale }),
            _ => Change::SteerRollout(SteerRollout { app, revision: None, action }),
        })
    }

    fn scale(&mut self) -> Option<BTreeMap<Name, ScaleV1>> {
        let auto = |min| ScaleV1::Auto { min, max: 3, slots: 70, down_millis: 60_000, idle_millis: 60_000 };
        let scale = self.pick([ScaleV1::PerNode, ScaleV1::Fixed { instances: 2 }, auto(0), auto(0), auto(1)])?;
        Some(BTreeMap::from([(name("web"), scale)]))
    }

    fn plan_step(&mut self) -> Option<PlanStep> {
        let record = self.pick(self.state.apps())?;
        let app = record.id.clone();
        let revision = record.wanted;
        let placed = self.pick(record.active_revisions())?;
        let NodeRecord { id: node, ordinal, .. } = *self.pick(self.state.nodes())?;
        let instance = InstanceId { component: app.component(name("web")), ordinal };
        Some(match self.sample(0..40) {
            5.. if record.is_deleting => self.placement_step(record)?,
            0..4 | 23..26 => PlanStep::Place { instance, revision: placed, node },
            4 => PlanStep::PlaceParked { instance, revision, node },
            5 => PlanStep::Serve { app, revision },
            6 => PlanStep::ServeTogether { revisions: vec![(app, revision)] },
            7 => PlanStep::FailRollout { app, revision, code: "E0301".into(), message: "m".into() },
            8 if self.state.index().0.is_multiple_of(2) => {
                PlanStep::MarkPendingFor { instance, kind: PendingKind::Memory, reason: "room".into() }
            }
            8 => PlanStep::MarkPending { instance, reason: "room".into() },
            9 => PlanStep::ClearPending { instance: self.pick(record.pending.keys())?.clone() },
            10 => PlanStep::CompleteRollout { app, revision },
            11..14 => PlanStep::Resize { component: instance.component, instances: self.pick([0, 0, 1, 3, 4])?, why: "load".into() },
            14..23 => {
                let expected = record.release.as_ref().map_or(Index(0), |release| release.version);
                PlanStep::Release { app, revision, expected, step: self.sample(random_commands::release_step()) }
            }
            _ => self.placement_step(record)?,
        })
    }

    fn placement_step(&mut self, app: &AppRecord) -> Option<PlanStep> {
        let placement = self.pick(self.state.placements_of(&app.id))?.id;
        let standby = self.state.placements().find(|one| self.state.is_standby(one) && !one.is_parked());
        let cause = self.pick([StopCause::Unwanted, StopCause::Replaced, StopCause::Moved, StopCause::Preempted])?;
        let why = self.pick(["it is surplus", "moved to b: a had 2", "preempted by drones/web"])?.to_owned();
        let outgrown = self.state.placements().find(|one| self.state.missing_booking(one).is_some());
        let own = self.state.placement(placement)?;
        Some(match self.sample(0..15) {
            12 => PlanStep::TopUp { placement: outgrown.map_or(placement, |one| one.id) },
            13.. => {
                PlanStep::Rebook { component: own.instance.component.clone(), revision: own.revision, bytes: (own.memory_bytes + 1) % 64 }
            }
            0 => PlanStep::Stop { placement, why },
            1 => PlanStep::StopFor { placement, cause, why },
            6.. if app.is_deleting => PlanStep::Stop { placement, why },
            2..6 => PlanStep::Forget { placement },
            6..8 => PlanStep::Park { placement },
            8 => PlanStep::Book { placement },
            9 => PlanStep::Unbook { placement },
            _ => PlanStep::ParkStandby { placement: standby.map_or(placement, |one| one.id) },
        })
    }

    fn status(&mut self) -> Option<UpdateStatus> {
        let placement = self.pick(self.state.placements())?;
        Some(UpdateStatus { at: self.now(), node: placement.node, phases: vec![(placement.id, self.sample(random_commands::phase()))] })
    }

    fn timer_command(&mut self) -> Option<CommandV1> {
        let timer = TimerId { component: support::app("hello").component(name("web")), path: "/p".to_owned() };
        let at = self.now();
        let run = self.state.timer(&timer).and_then(|timer| timer.open_run());
        let step = match self.sample(0..11) {
            0 => return Some(self.request(Change::Trigger(timer))),
            1..3 => TimerStep::Arm { schedules: self.pick(["", "@daily UTC"])?.to_owned() },
            3 => TimerStep::Fire { time: at },
            4 => TimerStep::Skip { until: at, reason: "late".into() },
            5..7 => TimerStep::Begin { run: run?.id, attempt: run?.attempt + 1, node: self.pick(self.state.nodes())?.id },
            7..10 => TimerStep::End { run: run?.id, attempt: run?.attempt, failure: self.maybe("500".into()), retry_at: self.maybe(at) },
            _ => TimerStep::Forget,
        };
        Some(CommandV1::AdvanceTimer(AdvanceTimer { timer, at, step }))
    }

    fn job_command(&mut self) -> Option<CommandV1> {
        let job = support::app("drones");
        let at = self.now();
        let shape =
            RunShape { revision: self.state.app(&job)?.wanted, completions: self.sample(1..3u32), parallelism: self.sample(1..3u32) };
        let run = self.state.job(&job).and_then(|job| job.open_runs().next());
        let slot = self.sample(0..run.map_or(1, |run| run.slots.len() as u32));
        let binding = run.and_then(|run| run.slots[slot as usize].binding).map(|binding| binding.id);
        let run = run.map(|run| run.number);
        let failure = self.maybe(TaskFailure { index: 0, attempt: 1, exit_code: Some(3), message: "m".into() });
        let args = self.maybe(vec!["x".into()]);
        let step = match self.sample(0..27) {
            0 => return Some(self.request(Change::StartRun(StartRun { job, shape, args }))),
            1 => return Some(self.request(Change::CancelRun(CancelRun { job, run: run? }))),
            2 => JobStep::Arm { schedule: self.pick(["", "@daily UTC"])?.to_owned() },
            3 => JobStep::Fire { time: at, shape },
            4 => JobStep::Skip { until: at, reason: "late".into() },
            5 => JobStep::RunRevision { shape },
            6 => JobStep::Stop { run: run?, outcome: RunOutcome::Failed("f".into()), failure },
            7..12 => {
                let placement = self.pick(self.state.placements())?;
                JobStep::Bind { run: run?, slot, node: placement.node, placement: placement.id, process: 6 }
            }
            12..18 => JobStep::Progress { run: run?, slot, binding: binding?, done: self.sample(0..3u32), failures: 1, failure },
            18 => return Some(self.request(Change::StartAttachedRun(StartRun { job, shape, args }))),
            19 => return Some(self.request(Change::DetachRun(CancelRun { job, run: run? }))),
            20 => JobStep::PassRevision { revision: shape.revision, is_done: self.sample(any::<bool>()) },
            21 => JobStep::KeepLines { run: run?, lines: "a\nb".into() },
            22 => JobStep::LoseOutput { run: run?, what: "w".into(), detaches: self.sample(any::<bool>()) },
            23 => JobStep::Postpone { run: run?, until: self.maybe(at) },
            _ => JobStep::Release { run: run?, slot, binding: binding?, lost: self.maybe("lost".into()) },
        };
        Some(CommandV1::AdvanceJobs(AdvanceJobs { at, steps: vec![(job, step)] }))
    }

    fn data_change(&mut self) -> Option<Change> {
        let id = object(self.pick(["x", "y"])?);
        let metadata = ObjectMetadata { protected: self.sample(prop::bool::weighted(0.1)), ..ObjectMetadata::default() };
        let parts = self.pick([&["a"][..], &["a", "b"], &["b"], &["b", "c"], &[]])?;
        let max_bytes = self.pick([1 << 20, 1 << 20, 2 << 20, 1 << 40])?;
        let ttl_ms = self.maybe(1_000);
        let buckets = parts.iter().map(|part| (name(part), BucketLimits { ttl_ms, max_bytes })).collect();
        let topics = parts.iter().map(|part| (name(part), TopicLimits { retention_ms: ttl_ms, max_bytes })).collect();
        let store = PutStore { id: id.clone(), metadata: metadata.clone(), buckets, expected_version: None };
        let queue = PutQueue { id: id.clone(), metadata, topics, expected_version: None };
        let provider = ProviderV1 { url: self.pick(["postgres://a/d", "postgres://b/d"])?.to_owned(), secret: id.name.clone() };
        self.pick([
            Change::PutStore(store.clone()),
            Change::PutQueue(queue.clone()),
            Change::PutProvidedStore(store, provider.clone()),
            Change::PutProvidedQueue(queue, provider),
            Change::DeleteStore(DeleteObject { id: id.clone(), expected_version: None }),
            Change::DeleteQueue(DeleteObject { id, expected_version: None }),
        ])
    }

    fn volume_command(&mut self) -> Option<CommandV1> {
        let id = object(self.pick(["x", "y"])?);
        let Some(volume) = self.state.volume(&id).filter(|_| self.sample(0..6) > 0) else {
            let (max_bytes, metadata) = (self.pick([1 << 20, 2 << 20])?, ObjectMetadata::default());
            let provider = self.maybe(ProviderV1 { url: "postgres://a/d".to_owned(), secret: id.name.clone() });
            return Some(self.request(Change::PutVolume(PutVolume { id, metadata, max_bytes, provider, expected_version: None })));
        };
        let (after, open) = (volume.last_grant, volume.transfer.as_ref());
        let is_initialized = self.sample(any::<bool>());
        let transfer = |action| Change::TransferVolume(id.clone(), action);
        let step = match self.sample(0..9) {
            0 => return Some(self.request(Change::DeleteVolume(DeleteObject { id, expected_version: None }))),
            1 | 2 => return Some(self.request(transfer(TransferAction::Borrow))),
            3 => return Some(self.request(transfer(TransferAction::Renew { transfer: open?.id }))),
            4 => return Some(self.request(transfer(TransferAction::Return { transfer: open?.id, is_initialized }))),
            5 => VolumeStep::GrantTransfer { transfer: open?.id, after },
            6 => VolumeStep::ExpireTransfer { transfer: open?.id, renewed_at: open?.renewed_at },
            _ => VolumeStep::Grant { placement: self.pick(self.state.placements())?.id, after },
        };
        Some(CommandV1::ApplyPlan(Plan {
            at: self.now(),
            based_on: self.state.index(),
            steps: vec![PlanStep::Volume { volume: id, step }],
        }))
    }

    fn ledger_command(&mut self) -> Option<CommandV1> {
        let store = self.pick(self.state.stores())?;
        let (name, bucket) = self.pick(&store.buckets)?;
        let id = bucket.id;
        let claim = self.pick([
            Claim::Part { origin: [0; 16], id },
            Claim::Backlog { topic: id, consumer: "a/b".to_owned(), declared_at: Timestamp(id) },
            Claim::Retention { topic: id, ms: None, declared_at: Timestamp(0) },
        ])?;
        let ledger = self.state.ledger();
        let dropped = self.pick(ledger.claims.keys().cloned()).into_iter().collect();
        let kind = self.pick([DataEventKind::DatabaseDown, DataEventKind::DatabaseUp, DataEventKind::UnknownData])?;
        Some(match self.sample(0..4) {
            0 => CommandV1::UpdateLedger(UpdateLedger { version: ledger.version, entered: vec![(claim, None)], dropped }),
            1 => CommandV1::DataEvent(DataEvent { at: self.now(), kind, object: store.id.to_string(), message: String::new() }),
            2 => self.request(Change::DiscardData(DiscardData { claim, place: None, name: name.to_string() })),
            _ => self.request(Change::AdoptPart(AdoptPart { object: store.id.clone(), name: name.clone(), replaced: id, id: id + 1 })),
        })
    }

    fn cluster_change(&mut self) -> Option<Change> {
        use ExternalAction::{Adopt, GiveKey, Promote, RemoveMember, Transfer};
        let node = self.pick(self.state.nodes())?.id;
        let availability = self.pick([Availability::Active, Availability::Cordoned, Availability::Drained])?;
        let action = self.pick([Promote, Transfer, RemoveMember, GiveKey, Adopt])?;
        let spec = self.pick(["{}", r#"{"acme":{"email":"a@a.test"}}"#])?.to_owned();
        let token = CreateJoinToken { expires_at: Timestamp(u64::MAX), ..support::join_token("nodes", NodeRole::Server) };
        let after = self.state.authorities().last_rotation;
        let certificate = self.state.index().0.to_le_bytes().to_vec();
        let removal = RemoveNode { node, lost: self.sample(any::<bool>()) };
        self.pick([
            Change::SetAvailability(SetAvailability { node, availability }),
            Change::RemoveNode(removal),
            Change::RecordIntent(RecordIntent { action, object: "member/1".into() }),
            Change::PutCluster(PutCluster { metadata: ObjectMetadata::default(), spec, expected_version: None }),
            Change::CreateJoinToken(token.clone()),
            Change::CreateJoinToken(CreateJoinToken { id: support::token("spare"), ..token }),
            Change::RevokeJoinToken(RevokeJoinToken { id: support::token("spare") }),
            support::namespace_with_limits("spare", NamespacePolicy::default(), "{}"),
            Change::RotateAuthority(RotateAuthority { after, certificate, cross: vec![9], key: SealedBytes(vec![1]) }),
            support::namespace("spare", NamespacePolicy::default()),
            Change::DeleteNamespace(DeleteNamespace { name: name("spare"), expected_version: None }),
        ])
    }

    fn node_command(&mut self) -> Option<CommandV1> {
        let at = self.now();
        let keys = support::facts(&self.state.index().to_string()).keys;
        let keys = NodeKeys { server: self.maybe(keys.server?), ..keys };
        let new = NodeFacts { keys, schema: SCHEMA, ..support::facts(self.pick(["b", "c", "d"])?) };
        let known = self.pick(self.state.nodes())?;
        let facts = NodeFacts { keys: known.keys, schema: SCHEMA, cpu_millis: self.pick([2_000, 4_000])?, ..support::facts(&known.name) };
        let fresh = Recover { at, node: NodeId(self.state.index().0), facts: new.clone() };
        let recover = self.pick([Recover { at, node: known.id, facts: facts.clone() }, fresh])?;
        Some(match self.sample(0..12) {
            0..4 => CommandV1::Join(support::joining(new, "nodes")),
            4..6 => CommandV1::Replace(support::joining(new, "nodes")),
            6..8 => CommandV1::UpdateNode(UpdateNode { at, node: known.id, facts }),
            8 => CommandV1::Recover(recover),
            9 => CommandV1::Named(Named(NamedCommand::ChooseVoters { count: self.sample(3..6u32) })),
            _ => self.restore(recover),
        })
    }

    fn restore(&mut self, recover: Recover) -> CommandV1 {
        let (cluster, is_drill) = ([self.sample(7..10u8); 16], self.sample(any::<bool>()));
        let restore = Restore { recover, cluster, ca_certificate: vec![5], ca_key: SealedBytes(vec![6]), is_drill };
        if self.sample(any::<bool>()) {
            return CommandV1::Restore(restore);
        }
        let api_keys = self.state.secrets().take(1).map(|secret| (secret.id.clone(), SealedBytes(vec![7]))).collect();
        let revocation = Revocation { api_keys, cluster_spec: Some("{}".to_owned()) };
        CommandV1::Named(Named(NamedCommand::RestoreAndRevoke { restore: Box::new(restore), revocation }))
    }

    fn leader_command(&mut self) -> Option<CommandV1> {
        let at = self.now();
        let node = self.pick(self.state.servers())?.id;
        let generation = self.state.storage_group().map(|group| group.generation);
        let host = "a.test".to_owned();
        let account = AcmeAccount { directory: "d".into(), email: "e".into(), thumbprint: "t".into(), sealed: SealedBytes(vec![1]) };
        let event = NodeEvent { at, kind: NodeEventKind::NodeSilent, component: None, message: "m".into() };
        Some(match self.sample(0..10) {
            0 => CommandV1::StorageGroup(StorageGroupStep::Found { founder: node, replaces: generation }),
            1 => CommandV1::StorageGroup(StorageGroupStep::Establish { generation: generation? }),
            2 => CommandV1::Acme(AcmeStep::Account(account)),
            3 if self.state.index().0.is_multiple_of(2) => {
                CommandV1::Acme(AcmeStep::FailedFor { host, at, cause: AcmeFailureCause::Deferred { until: at }, message: "m".into() })
            }
            3 => CommandV1::Acme(AcmeStep::Failed { host, at, message: "m".into() }),
            4 => CommandV1::Acme(AcmeStep::Settled { host }),
            5 => CommandV1::RecordEvents(RecordEvents { node, events: vec![event] }),
            6 => CommandV1::ReportStateHash(ReportStateHash { node, index: Index(self.state.index().0 / 1_000 * 1_000), hash: [1; 32] }),
            _ => {
                let open = self.state.authorities().rotation.as_ref()?;
                let mut confirmed: Vec<_> = self.state.known_keys().map(|(_, node, role)| (node, role)).collect();
                confirmed.sort();
                let unreachable = confirmed.split_off(confirmed.len() - self.sample(0..2usize));
                CommandV1::ConfirmAuthority(ConfirmAuthority {
                    at,
                    rotation: open.began_at_index,
                    phase: open.phase(),
                    confirmed,
                    unreachable,
                })
            }
        })
    }

    fn request(&self, change: Change) -> CommandV1 {
        let Command::V1(command) = Command::user(self.now(), "ann", change);
        command
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.state.index().0 * 1_000)
    }

    fn sample<T: Debug>(&mut self, strategy: impl Strategy<Value = T>) -> T {
        strategy.new_tree(self.runner).expect("the strategy rejects nothing").current()
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let mut choices: Vec<T> = choices.into_iter().collect();
        (!choices.is_empty()).then(|| choices.swap_remove(self.sample(0..choices.len())))
    }

    fn maybe<T>(&mut self, value: T) -> Option<T> {
        self.sample(any::<bool>()).then_some(value)
    }
}
