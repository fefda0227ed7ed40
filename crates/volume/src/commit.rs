//! The task that commits batches and confirms ownership, one round at a time.

use std::sync::Arc;

use storage::{
    Entry, KeyValue, StoreError,
    command::{Condition, Refusal, Write, Written},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    error::Loss,
    format::{HEAD_KEY, Head, encode},
    journal::Outgoing,
    limits::COMMIT_DELAY,
    planted::{self, Bug},
    shared::{Mark, Shared, State, persist},
};

/// The `head` that this owner has written last.
pub(crate) struct Ownership {
    pub(crate) head: Head,
    pub(crate) version: u64,
}

enum Step {
    Commit(Outgoing),
    Confirm,
    /// Changes that no output waits for may be joined by further changes.
    Collect,
    Idle,
}

/// Wakes all waiters however the task ends.
struct LoseOnDrop(Arc<Shared>);

impl Drop for LoseOnDrop {
    fn drop(&mut self) {
        self.0.lose(Loss::Released);
    }
}

pub(crate) async fn run(shared: Arc<Shared>, mut ownership: Ownership) {
    let shared = LoseOnDrop(shared);
    let mut due = None;
    loop {
        if let Err(loss) = take_step(&shared.0, &mut ownership, &mut due).await {
            shared.0.lose(loss);
            return;
        }
    }
}

/// `due` is the time at which collected changes are committed.
async fn take_step(shared: &Shared, ownership: &mut Ownership, due: &mut Option<Instant>) -> Result<(), Loss> {
    let begin = Instant::now();
    let mut reached = shared.progress.borrow().reached;
    let (step, round) = shared.with(|state| (next_step(state, reached, due.is_some_and(|due| due <= begin)), state.rounds))?;
    match step {
        Step::Idle => {
            shared.work.notified().await;
            return Ok(());
        }
        Step::Collect => {
            let _ = timeout_at(*due.get_or_insert(begin + COMMIT_DELAY), shared.work.notified()).await;
            return Ok(());
        }
        Step::Confirm => ownership.confirm(&*shared.bucket).await?,
        Step::Commit(outgoing) => {
            *due = None;
            reached.batch = outgoing.completes;
            ownership.commit(&*shared.bucket, outgoing).await?;
        }
    }
    reached.round = round;
    shared.with(|state| (state.files.journal.committed, state.confirmed_at) = (reached.batch, begin))?;
    shared.progress.send_modify(|progress| progress.reached = reached);
    Ok(())
}

fn next_step(state: &mut State, reached: Mark, mut is_due: bool) -> Step {
    let is_wanted = !reached.covers(state.wanted);
    // Garbage uses only the rounds that have nothing else to commit, so output waits for at most one batch of it.
    while state.files.journal.unsent_batches() == 0 && state.files.collect_garbage() {
        is_due = true;
    }
    let journal = &mut state.files.journal;
    let step = match journal.unsent_batches() {
        0 if !is_wanted => return Step::Idle,
        1 if !is_wanted && !is_due => return Step::Collect,
        _ => journal.take().map_or(Step::Confirm, Step::Commit),
    };
    state.rounds += 1;
    step
}

impl Ownership {
    pub(crate) async fn confirm(&self, bucket: &dyn KeyValue) -> Result<(), Loss> {
        let stored = persist(|| bucket.get_current(HEAD_KEY.to_owned())).await?.ok_or(Loss::Missing)?;
        if stored.version == self.version && stored.value == encode(&self.head) {
            return Ok(());
        }
        let is_earlier = Head::decode(&stored.value).is_ok_and(|head| (head.grant, head.batch) < (self.head.grant, self.head.batch));
        Err(if is_earlier { Loss::Reverted } else { Loss::TakenOver })
    }

    async fn commit(&mut self, bucket: &dyn KeyValue, outgoing: Outgoing) -> Result<(), Loss> {
        let mut head = self.head.clone();
        head.batch += 1;
        head.next_inode = outgoing.next_inode;
        let condition = if planted::has(Bug::UnconditionalBatches) { Condition::Always } else { Condition::Version(self.version) };
        let version = persist(|| replace_head(bucket, &head, condition, &outgoing.writes)).await?;
        let Some(version) = version else { return self.confirm(bucket).await.and(Err(Loss::TakenOver)) };
        *self = Self { head, version };
        Ok(())
    }
}

/// Writes `head` together with `writes`, and returns its version. Returns `None` if somebody else has replaced it.
///
/// After an error the call can be repeated. If the earlier attempt was applied, the condition fails, and the bucket has this very `head`.
pub(crate) async fn replace_head(
    bucket: &dyn KeyValue,
    head: &Head,
    condition: Condition,
    writes: &[Write],
) -> Result<Option<u64>, StoreError> {
    let value = encode(head);
    // `head` gets the newest version, by which a snapshot recognizes the end of a batch.
    let last = Write::Set { key: HEAD_KEY.to_owned(), value: value.clone(), ttl_ms: None, condition };
    match bucket.write(writes.iter().cloned().chain([last]).collect()).await {
        Ok(written) => match written.last() {
            Some(Written::Set { version, .. }) => Ok(Some(*version)),
            _ => Err(StoreError::InDoubt("the answer does not match the request".to_owned())),
        },
        Err(StoreError::Refused(Refusal::ConditionFailed { found })) if planted::has(Bug::DoubtMeansApplied) => Ok(found),
        Err(StoreError::Refused(Refusal::ConditionFailed { .. })) if planted::has(Bug::DoubtMeansLost) => Ok(None),
        Err(StoreError::Refused(Refusal::ConditionFailed { .. })) => {
            let stored = bucket.get_current(HEAD_KEY.to_owned()).await?;
            Ok(stored.filter(|stored| stored.value == value).map(|Entry { version, .. }| version))
        }
        Err(error) => Err(error),
    }
}
