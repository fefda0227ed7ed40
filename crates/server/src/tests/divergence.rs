//! State hashes are recorded and compared; a server halts when its state differs from the majority.

use std::{path::Path, sync::Arc};

use api::v1::SnapshotQuery;
use axum::{body::Body, http::Request};
use bootstrap::backup::{BackupReader, PartKind};
use bootstrap::founding::{divergence_record, replicated_state::ReplicatedState};
use consensus::{Checkpoint, Membership, Peer, RecoveredState};
use model::id::{Index, NodeId};
use state::{
    Applied, Command, State,
    command::{CommandV1, ReportStateHash},
    limits::CHECKPOINT_EVERY,
};
use tokio::sync::watch;
use tower::ServiceExt;

use super::fixture::{self, ControlPlane, join, within, write};
use crate::{FOUNDER, RunError, context::ServerContext, raft::divergence::ConsensusUpdates, routes, wait_for_log_failure};

/// The state in a snapshot of the control plane.
async fn saved_state(plane: &ControlPlane) -> State {
    let mut download = plane.client.snapshot(&SnapshotQuery { artifacts: false, keys: false }).await.expect("it begins");
    let mut file = Vec::new();
    while let Some(piece) = within(download.next()).await.expect("it goes on") {
        file.extend_from_slice(&piece);
    }
    let mut reader = BackupReader::open(file.as_slice()).expect("a snapshot");
    while let Some(part) = reader.next_part().expect("it is whole") {
        if part.kind == PartKind::State {
            return RecoveredState::<ReplicatedState>::from_snapshot(part).expect("a state").machine().0.clone();
        }
    }
    panic!("a snapshot has a state");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_records_its_state_hash() {
    let directory = tempfile::tempdir().expect("a directory");
    let checkpoint = Index(CHECKPOINT_EVERY);
    let context = fixture::leading_context(directory.path()).await;
    let before = usize::try_from(CHECKPOINT_EVERY - context.state().index().0).expect("it is new") - 10;
    fixture::write_entries(&context, before).await;
    context.replica.consensus.shutdown().await;
    drop(context);

    let plane = ControlPlane::start(directory.path()).await;
    let namespace = "default".parse().expect("a name");
    let name = "tock".parse().expect("a name");
    for number in 0.. {
        let request = serde_json::json!({"data": {"number": number.to_string()}});
        let request = serde_json::from_value(request).expect("a request");
        if plane.client.put_config(&namespace, &name, &request).await.expect("it is written").index >= checkpoint {
            break;
        }
    }
    let reported = |state: &State| state.reported_hashes().map(|(at, node, _)| (at, node)).collect::<Vec<_>>();
    plane.until("reported", async |plane| reported(&saved_state(plane).await) == [(checkpoint, FOUNDER)]).await;
    plane.stop().await;
}

/// A control plane that has applied entry 1,000, with two more servers.
async fn three_servers(data: &Path) -> (Arc<ServerContext>, [NodeId; 2]) {
    let context = fixture::leading_context(data).await;
    fixture::create_join_token(&context).await;
    let others = [join(&context, "b", [3; 32]).await, join(&context, "c", [4; 32]).await];
    fixture::write_entries(&context, usize::try_from(CHECKPOINT_EVERY).expect("it is small")).await;
    (context, others)
}

/// Its state hash at that checkpoint.
async fn state_hash(context: &ServerContext) -> [u8; 32] {
    let mut hashes = context.replica.consensus.checkpoints();
    let checkpoint = *within(hashes.wait_for(Option::is_some)).await.expect("it runs");
    checkpoint.expect("there is one").hash
}

/// Both other servers report `hash`.
async fn report_hashes(context: &ServerContext, others: [NodeId; 2], hash: [u8; 32]) {
    for node in others {
        let report = ReportStateHash { node, index: Index(CHECKPOINT_EVERY), hash };
        assert_eq!(write(context, Command::V1(CommandV1::ReportStateHash(report))).await, Applied::StateHashReported { kept: true });
    }
}

fn membership_of(others: [NodeId; 2]) -> watch::Receiver<Membership> {
    let voters = [FOUNDER].into_iter().chain(others).map(|node| Peer { id: node.0, address: String::new() }).collect();
    watch::channel(Membership { voters, ..Membership::default() }).1
}

/// Runs the comparison with `mine` as the hash of this server.
async fn compare_with_hash(context: &ServerContext, others: [NodeId; 2], mine: [u8; 32]) {
    // It returns when the server halts, and when the channel has no more hashes.
    let hashes = watch::channel(Some(Checkpoint { index: CHECKPOINT_EVERY, hash: mine })).1;
    within(context.divergence.compare_hashes(ConsensusUpdates { hashes, membership: membership_of(others) })).await;
}

async fn stop(context: Arc<ServerContext>) {
    context.replica.consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_server_halts_and_halts_again_after_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let (context, others) = three_servers(directory.path()).await;
    report_hashes(&context, others, [2; 32]).await;
    compare_with_hash(&context, others, [1; 32]).await;
    let error = within(wait_for_log_failure(&context)).await;
    assert!(matches!(&error, RunError::Diverged { message } if message.contains("after entry 1000")), "{error:?}");
    assert_eq!(error.code(), "E0618");
    let late = ReportStateHash { node: FOUNDER, index: Index(CHECKPOINT_EVERY), hash: [2; 32] };
    assert!(
        context.replica.consensus.propose(Command::V1(CommandV1::ReportStateHash(late))).await.is_err(),
        "a halted server writes nothing"
    );
    stop(context).await;

    let context = fixture::leading_context(directory.path()).await;
    assert!(context.divergence.is_diverged());
    let updates = ConsensusUpdates { hashes: context.replica.consensus.checkpoints(), membership: membership_of(others) };
    within(context.divergence.compare_hashes(updates)).await;
    assert!(context.divergence.halted().is_some() && context.divergence.is_diverged(), "the replay creates the same state");
    stop(context).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_server_recovers_by_replaying_its_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let (context, others) = three_servers(directory.path()).await;
    let right = state_hash(&context).await;
    report_hashes(&context, others, right).await;
    // The snapshot contains the wrong state.
    context.replica.consensus.snapshot().await.expect("the store has space");
    compare_with_hash(&context, others, [1; 32]).await;
    assert!(context.divergence.halted().is_some());
    stop(context).await;

    let context = fixture::leading_context(directory.path()).await;
    let public = routes::public(&context);
    let status = async |path: &str| {
        let request = Request::get(path).body(Body::empty()).expect("a request");
        public.clone().oneshot(request).await.expect("it answers").status().as_u16()
    };
    assert_eq!((status("/healthz").await, status("/readyz").await, status("/v1/apps").await), (200, 503, 503));
    assert_eq!(state_hash(&context).await, right, "the log is replayed from an earlier checkpoint");
    let updates = ConsensusUpdates { hashes: context.replica.consensus.checkpoints(), membership: membership_of(others) };
    let detector = context.divergence.clone();
    let comparing = tokio::spawn(async move { detector.compare_hashes(updates).await });
    within(context.divergence.resolved()).await;
    assert_eq!((status("/readyz").await, status("/v1/apps").await), (200, 401), "the request needs authentication");
    comparing.abort();
    stop(context).await;
    assert_eq!(divergence_record::read(directory.path(), fixture::settings(directory.path()).group).expect("readable"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn single_server_ends_dispute() {
    let directory = tempfile::tempdir().expect("a directory");
    let group = fixture::settings(directory.path()).group;
    divergence_record::write(directory.path(), group, Index(CHECKPOINT_EVERY)).expect("written");
    let plane = ControlPlane::start(directory.path()).await;
    assert_eq!(divergence_record::read(directory.path(), group).expect("readable"), None);
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_agrees_with_majority_keeps_running() {
    let directory = tempfile::tempdir().expect("a directory");
    let (context, others) = three_servers(directory.path()).await;
    report_hashes(&context, others, [2; 32]).await;
    compare_with_hash(&context, others, [2; 32]).await;
    assert_eq!(context.divergence.halted(), None);
    fixture::write_entries(&context, 1).await;
    stop(context).await;
}
