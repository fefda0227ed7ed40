//! The write queue. Checks change requests one after the other against the state and writes them in batches, with one flush and the first
//! plan for the changed apps. Each request is written completely or not at all. Joins of nodes use the same queue.

use std::{collections::BTreeSet, sync::Arc};

use consensus::{Leadership, ProposeError};
use control::admission::proposal::{ChangeRequest, PendingReply, WriteOutcome, prepare, resolve};
use control::views::live_reports::LiveReports;
use model::{
    Code,
    id::{AppId, Timestamp},
    problem::chain,
};
use scheduler::ObservedState;
use state::{Applied, Command, Refused, State, command::CommandV1};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
    time::{Instant, timeout_at},
};

use crate::{
    api_error::ApiError,
    clock,
    limits::{BATCH_BYTES_MAX, BATCH_WAIT_MAX, BATCH_WAIT_WRITES_MIN, READ_BARRIER_MAX, WRITES_PER_BATCH_MAX},
    load::LoadForwarder,
    metrics::Metrics,
    raft::replica::Replica,
    streams::computing,
};

#[derive(Debug)]
pub(crate) struct PendingWrite {
    request: ChangeRequest,
    answer: oneshot::Sender<Result<WriteOutcome, ApiError>>,
}

/// The entry that adds a node.
#[derive(Debug)]
pub(crate) struct PendingJoin {
    entry: Command,
    answer: oneshot::Sender<Result<Result<Applied, Refused>, ApiError>>,
}

#[derive(Debug)]
pub(crate) enum QueuedWrite {
    /// Checked when its batch is built.
    Change(PendingWrite),
    /// Checked before it was queued.
    Join(Box<PendingJoin>),
}

/// The sender of the queue.
#[derive(Debug, Clone)]
pub(crate) struct WriteQueue(pub(crate) mpsc::Sender<QueuedWrite>);

impl WriteQueue {
    /// Writes a change request. After `Ok` it is on disk.
    pub(crate) async fn write(&self, request: ChangeRequest) -> Result<WriteOutcome, ApiError> {
        let (answer, answered) = oneshot::channel();
        self.enqueue(QueuedWrite::Change(PendingWrite { request, answer }));
        // The request may be in the log if the queue stops in between.
        answered.await.map_err(|_| ApiError::from(ProposeError::Unknown))?
    }

    /// Writes the entry that adds a node. It needs the queue because quotas depend on the number of workers: a join between a check and its
    /// commands could cause a part of them to be refused.
    pub(crate) async fn join(&self, entry: Command) -> Result<Result<Applied, Refused>, ApiError> {
        let (answer, answered) = oneshot::channel();
        self.enqueue(QueuedWrite::Join(Box::new(PendingJoin { entry, answer })));
        answered.await.map_err(|_| ApiError::from(ProposeError::Unknown))?
    }

    /// Queues a write; answers with an error if the queue is full.
    fn enqueue(&self, item: QueuedWrite) {
        let (item, why) = match self.0.try_send(item) {
            Ok(()) => return,
            Err(TrySendError::Full(item)) => (item, ApiError::new(Code::E0407, "the write queue is full", "try again in a moment")),
            Err(TrySendError::Closed(item)) => (item, ApiError::from(ProposeError::Stopped)),
        };
        // The client may have disconnected.
        match item {
            QueuedWrite::Change(write) => drop(write.answer.send(Err(why))),
            QueuedWrite::Join(join) => drop(join.answer.send(Err(why))),
        }
    }
}

/// Writes what waits in the queue.
pub(crate) struct BatchWriter {
    pub(crate) replica: Replica,
    pub(crate) live: Arc<LiveReports>,
    pub(crate) loads: Arc<LoadForwarder>,
    pub(crate) metrics: Metrics,
    /// For requests that must be checked again.
    pub(crate) queue: WriteQueue,
}

impl BatchWriter {
    /// Runs until the senders are dropped, which is after the last request.
    pub(crate) async fn run(self: Arc<Self>, mut waiting: mpsc::Receiver<QueuedWrite>) {
        let mut queued = Vec::new();
        let mut batch = Vec::new();
        let mut answered = 0;
        // Deferred requests come first in the next batch, where they cannot be deferred again.
        while !batch.is_empty() || waiting.recv_many(&mut queued, WRITES_PER_BATCH_MAX).await > 0 {
            wait_for_more_writes(&mut waiting, &mut queued, answered).await;
            answered = queued.len();
            let mut joins = Vec::new();
            for item in queued.drain(..) {
                match item {
                    QueuedWrite::Change(write) => batch.push(write),
                    QueuedWrite::Join(join) => joins.push(*join),
                }
            }
            self.write_joins(joins).await;
            let Leftover { unwritten, deferred } = self.write_batch(std::mem::take(&mut batch)).await;
            for write in unwritten {
                tokio::spawn(self.clone().confirm_unwritten(write));
            }
            batch = deferred;
        }
    }

    /// Writes join entries between two batches, when no checked request is waiting to be written.
    async fn write_joins(&self, joins: Vec<PendingJoin>) {
        let (entries, waiting): (Vec<_>, Vec<_>) = joins.into_iter().map(|join| (join.entry, join.answer)).unzip();
        let written = self.replica.consensus.propose_batch(entries).await;
        for (number, answer) in waiting.into_iter().enumerate() {
            // The client may have disconnected; the node has joined.
            let _ = answer.send(written.as_ref().map(|answers| answers[number].1.clone()).map_err(|error| self.replica.write_error(error)));
        }
    }

    /// Builds and writes a batch; returns the requests that are not part of it.
    async fn write_batch(&self, writes: Vec<PendingWrite>) -> Leftover {
        // Read before the state: the state contains everything acknowledged only while this leadership lasts.
        let leadership = self.replica.consensus.leadership().borrow().clone();
        let state = self.replica.state();
        let now = clock::now();
        let observe = |state: &State, apps: &BTreeSet<&AppId>| {
            let mut observed = self.live.observed(state);
            // A smaller scale stops the instances without requests.
            self.loads.reports.current_of(|app| apps.contains(app), now).add_to(state, &mut observed);
            observed
        };
        let batch = computing(&state, || build_batch(state.clone(), observe, now, writes));
        self.propose(&leadership, batch).await
    }

    /// Proposes a batch that was built under `leadership`, and answers its clients.
    async fn propose(&self, leadership: &Leadership, Batch { commands, waiting, rest }: Batch) -> Leftover {
        if commands.is_empty() {
            return rest;
        }
        self.metrics.proposals.inc_by(commands.len() as u64);
        let plan =
            commands.last().and_then(|Command::V1(last)| if let CommandV1::ApplyPlan(plan) = last { Some(plan.clone()) } else { None });
        let written = self.replica.consensus.propose_under(leadership, commands).await;
        plan.filter(|_| written.is_ok()).inspect(|plan| self.metrics.count_plan(plan));
        for (answer, reply, first) in waiting {
            let outcome = match &written {
                Ok(answers) => resolve(&reply, first, answers).map_err(ApiError::from),
                Err(error) => Err(self.replica.write_error(error)),
            };
            // The client may have disconnected; the change is written.
            let _ = answer.send(outcome);
        }
        rest
    }

    /// Answers a request that needs no write. Like a read, it needs the acknowledged state: a replaced leader may lag, and the state of the
    /// batch may contain proposals that are not committed.
    async fn confirm_unwritten(self: Arc<Self>, write: PendingWrite) {
        let outcome = match self.replica.consensus.read_barrier(READ_BARRIER_MAX).await {
            Err(error) => Err(ApiError::no_leader(&chain(&error))),
            Ok(_) => {
                let state = self.replica.state();
                match prepare(&state, &write.request) {
                    Ok(decision) if decision.commands.is_empty() => Ok(WriteOutcome { index: state.index(), applied: decision.applied }),
                    // The state changed, and the request needs a write now.
                    Ok(_) => return self.queue.enqueue(QueuedWrite::Change(write)),
                    Err(problems) => Err(ApiError::problems(problems)),
                }
            }
        };
        // The client may have disconnected.
        let _ = write.answer.send(outcome);
    }
}

/// Waits for clients whose writes were just `answered`. Under load their next requests follow at once, and would miss this batch: two half
/// batches cost every member nearly twice as much as a full one.
async fn wait_for_more_writes<T>(waiting: &mut mpsc::Receiver<T>, queued: &mut Vec<T>, answered: usize) {
    if answered < BATCH_WAIT_WRITES_MIN || queued.is_empty() {
        return;
    }
    let all = (queued.len() + answered).min(WRITES_PER_BATCH_MAX);
    let until = Instant::now() + BATCH_WAIT_MAX;
    while queued.len() < all {
        match timeout_at(until, waiting.recv_many(queued, all - queued.len())).await {
            Ok(came) if came > 0 => {}
            Ok(_) | Err(_) => return,
        }
    }
}

struct Batch {
    commands: Vec<Command>,
    waiting: Vec<WaitingClient>,
    rest: Leftover,
}

/// Requests without commands in this batch.
#[derive(Debug, Default)]
struct Leftover {
    /// Refused, or without any change.
    unwritten: Vec<PendingWrite>,
    /// For the next batch.
    deferred: Vec<PendingWrite>,
}

/// The client, its pending reply, and the index of its first command in the batch.
type WaitingClient = (oneshot::Sender<Result<WriteOutcome, ApiError>>, PendingReply, usize);

fn named_app(command: &Command) -> Option<&AppId> {
    match command {
        Command::V1(CommandV1::User(user)) => user.change.app(),
        Command::V1(_) => None,
    }
}

/// Evaluates each change request on the state after the previous ones, and plans for the changed apps on the result.
fn build_batch(
    mut state: State,
    observe: impl FnOnce(&State, &BTreeSet<&AppId>) -> ObservedState,
    now: Timestamp,
    writes: Vec<PendingWrite>,
) -> Batch {
    let mut batch = Batch { commands: Vec::new(), waiting: Vec::new(), rest: Leftover::default() };
    let mut bytes = 0;
    for write in writes {
        bytes += write.request.log_bytes();
        match prepare(&state, &write.request) {
            // Defers a request whose unchanged part depends on an earlier request, because the index of that write is not known yet; and
            // one that exceeds the size of the batch.
            Ok(decision) if !batch.commands.is_empty() && (bytes > BATCH_BYTES_MAX || decision.is_partial()) => {
                batch.rest.deferred.push(write)
            }
            Ok(decision) if !decision.commands.is_empty() => {
                let (after, commands, reply) = decision.into_parts();
                state = after;
                batch.waiting.push((write.answer, reply, batch.commands.len()));
                batch.commands.extend(commands);
            }
            Ok(_) | Err(_) => batch.rest.unwritten.push(write),
        }
    }
    // The leader loop plans for the other apps.
    let apps: BTreeSet<&AppId> = batch.commands.iter().filter_map(named_app).collect();
    if apps.is_empty() {
        return batch;
    }
    let plan = scheduler::plan_apps(&state, &observe(&state, &apps), now, apps.into_iter().filter_map(|app| state.app(app)));
    if !plan.steps.is_empty() {
        batch.commands.push(Command::V1(CommandV1::ApplyPlan(plan)));
    }
    batch
}

#[cfg(test)]
mod tests {
    use api::v1::{ApiRole, Principal};
    use control::admission::caller::Caller;
    use model::{
        id::{Digest, Name},
        manifest::{self, Document},
    };
    use state::command::{Change, Deploy, NamespacePolicy, NodeKeys, PutConfig, PutNamespace};

    use super::*;
    use crate::{context::ServerContext, tests::fixture};

    /// A request that writes these Configs.
    fn write(configs: &[(&str, &str)]) -> (PendingWrite, oneshot::Receiver<Result<WriteOutcome, ApiError>>) {
        pending_write(configs.iter().map(|(name, value)| config(name, value)).collect())
    }

    fn config(name: &str, value: &str) -> Change {
        let id = name.parse().expect("an id");
        let data = [("k".to_owned(), value.to_owned())].into();
        Change::PutConfig(PutConfig { id, metadata: None, data, expected_version: None })
    }

    fn pending_write(changes: Vec<Change>) -> (PendingWrite, oneshot::Receiver<Result<WriteOutcome, ApiError>>) {
        let principal = Principal { name: "ana".to_owned(), role: ApiRole::Admin, namespace: None };
        let caller = Caller { principal, by_token: false, token: None, source_address: String::new(), idempotency_key: None };
        let (answer, answered) = oneshot::channel();
        (PendingWrite { request: ChangeRequest::changes(&caller, "", Timestamp(1), changes), answer }, answered)
    }

    /// An app with one component.
    fn deploy(name: &str) -> Change {
        let source = Digest::of(b"code");
        let text = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{source: \"{source}\"}}}}}}\n"
        );
        let documents = manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
        let Document::App(app) = &documents[0] else { panic!("one app") };
        Change::Deploy(Deploy::of(app).expect("it names a digest"))
    }

    #[tokio::test]
    async fn waits_for_more_writes_only_after_large_batch() {
        let check = async |answered: usize, come: usize, expected: usize| {
            let (queued, mut waiting) = mpsc::channel(WRITES_PER_BATCH_MAX);
            (0..come).for_each(|item| queued.try_send(item).expect("the store has space"));
            let mut taken = vec![usize::MAX];
            // The sender stays open: the wait must end by itself.
            wait_for_more_writes(&mut waiting, &mut taken, answered).await;
            assert_eq!(taken.len(), expected, "answered {answered}, arriving {come}");
        };
        check(BATCH_WAIT_WRITES_MIN - 1, BATCH_WAIT_WRITES_MIN, 1).await;
        check(BATCH_WAIT_WRITES_MIN, BATCH_WAIT_WRITES_MIN, 1 + BATCH_WAIT_WRITES_MIN).await;
        check(BATCH_WAIT_WRITES_MIN, 3, 1 + 3).await;
        check(WRITES_PER_BATCH_MAX, WRITES_PER_BATCH_MAX, WRITES_PER_BATCH_MAX).await;
    }

    /// The number of commands, and of written, unwritten and deferred requests.
    fn batch_counts(writes: Vec<PendingWrite>) -> (usize, usize, usize, usize) {
        let batch = build_batch(State::empty(), |_, _| ObservedState::default(), Timestamp(1), writes);
        (batch.commands.len(), batch.waiting.len(), batch.rest.unwritten.len(), batch.rest.deferred.len())
    }

    #[test]
    fn defers_request_that_depends_on_earlier_one() {
        let (first, same, mixed, other) =
            (write(&[("x", "1")]).0, write(&[("x", "1")]).0, write(&[("x", "1"), ("y", "1")]).0, write(&[("z", "1")]).0);
        assert_eq!(batch_counts(vec![first, same, mixed, other]), (2, 2, 1, 1));
    }

    #[test]
    fn batch_respects_byte_limit_and_takes_at_least_one_request() {
        let large = "v".repeat(BATCH_BYTES_MAX / 80);
        let long: Vec<String> = (0..60).map(|number| format!("c{number}")).collect();
        let request = |tens: std::ops::Range<usize>| {
            let configs: Vec<_> = long[tens].iter().map(|name| (name.as_str(), large.as_str())).collect();
            write(&configs).0
        };
        assert_eq!(batch_counts(vec![request(0..60), request(0..60)]), (60, 1, 0, 1));
        assert_eq!(batch_counts(vec![request(0..20), request(20..40), request(40..60)]), (60, 3, 0, 0));
        assert_eq!(batch_counts(vec![request(0..20), request(20..60), request(0..40), write(&[("y", "1")]).0]), (60, 2, 0, 2));
    }

    /// The second app exceeds the quota with two workers, but not with one. Whenever the second worker joins, the request is written
    /// completely or not at all.
    #[tokio::test(flavor = "multi_thread")]
    async fn node_join_does_not_split_a_change_request() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        fixture::create_join_token(&context).await;
        let ceilings = NamespacePolicy { instances: Some(3), ..NamespacePolicy::default() };
        let quota =
            PutNamespace { name: Name::default_namespace(), metadata: Default::default(), policy: ceilings, expected_version: None };
        fixture::write(&context, Command::user(Timestamp(1), "ann", Change::PutNamespace(quota))).await;

        let (queued, waiting) = mpsc::channel(9);
        let writer = WriteQueue(queued);
        let (first, first_answer) = pending_write(vec![config("x", "1"), deploy("a"), deploy("b")]);
        writer.enqueue(QueuedWrite::Change(first));
        let join = fixture::join_command("two", NodeKeys { server: Some([3; 32]), worker: Some([4; 32]) });
        // The queue ends when its sender is dropped.
        let joining = async move { writer.join(join).await };
        let (joined, ()) = tokio::join!(joining, context.batch_writer().run(waiting));
        assert!(matches!(joined, Ok(Ok(Applied::Joined { fresh: true, .. }))), "{joined:?}");
        let written = first_answer.await.expect("an answer").is_ok();
        let state = context.state();
        let there = (state.config(&"x".parse().expect("an id")).is_some(), state.apps_count());
        assert_eq!(there, if written { (true, 2) } else { (false, 0) });
        context.replica.consensus.shutdown().await;
    }

    /// An unchanged value in an old state may have changed since, so that the response would be wrong.
    #[tokio::test(flavor = "multi_thread")]
    async fn rejects_batch_decided_under_earlier_leadership() {
        let directory = tempfile::tempdir().expect("a directory");
        let context = fixture::leading_context(directory.path()).await;
        let put_x = async |context: &ServerContext, value: &str| {
            let (asked, answered) = write(&[("x", value)]);
            context.batch_writer().write_batch(vec![asked]).await;
            answered.await.expect("an answer").expect("it is written");
        };
        put_x(&context, "1").await;
        let leadership = context.replica.consensus.leadership().borrow().clone();
        let (asked, answered) = write(&[("x", "1"), ("y", "1")]);
        let batch = build_batch(context.state(), |_, _| context.observed(), Timestamp(1), vec![asked]);
        context.replica.consensus.shutdown().await;
        drop(context);
        let context = fixture::leading_context(directory.path()).await;
        put_x(&context, "2").await;
        context.batch_writer().propose(&leadership, batch).await;
        let refused = answered.await.expect("an answer").expect_err("x has changed");
        assert_eq!(refused.code(), "E0422");
        assert!(context.state().config(&"y".parse().expect("an id")).is_none());
        context.replica.consensus.shutdown().await;
    }
}
