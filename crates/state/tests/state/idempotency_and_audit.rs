//! Tests of idempotency keys, the audit log and the detection of diverged servers.

use std::collections::BTreeSet;

use expect_test::expect;
use model::id::{Index, NodeId, Timestamp};
use state::{
    Applied, AuditOutcome, Command, DeployOutcome, DivergenceCheck, FOUNDER, Refused, State,
    command::{
        Change, CommandV1, CreateJoinToken, DeleteApp, ExternalAction, NodeRole, PutSecret, RecordIntent, ReportStateHash, RotateAuthority,
        SealedBytes, SecretKind, UserCommand,
    },
    limits::{
        AUDIT_MAX, CHECKPOINT_EVERY, CHECKPOINTS_KEPT, IDEMPOTENCY_KEYS_SOFT_MAX, IDEMPOTENCY_MIN_TTL_MILLIS, IDEMPOTENCY_TTL_MILLIS,
    },
};

use crate::support::{self, Cluster, facts, join_token, joining, test_app, worker};

fn keyed_request(at: u64, by: &str, key: &str, change: Change) -> CommandV1 {
    CommandV1::User(UserCommand { at: Timestamp(at), by: by.into(), token: None, from: "10.0.0.1:9".into(), key: Some(key.into()), change })
}

#[test]
fn repeated_idempotency_key_returns_the_first_answer() {
    let mut cluster = Cluster::new();
    let hello = || test_app("hello", 1, 1, &[]).deploy_change();
    let first = cluster.apply(keyed_request(1, "ann", "k", hello()));
    assert!(matches!(first, Ok(Applied::Deployed { outcome: DeployOutcome::Created, .. })));
    cluster.deploy(test_app("hello", 2, 1, &[])).expect("another change in between");
    let before = (cluster.state.newest_audit(), cluster.app("hello").clone());
    assert_eq!(cluster.apply(keyed_request(1 + IDEMPOTENCY_TTL_MILLIS - 1, "ann", "k", hello())), first);
    assert_eq!((cluster.state.newest_audit(), cluster.app("hello").clone()), before);
    // The same key of another user is another key, and after a day it is evicted.
    let revised = |applied| matches!(applied, Ok(Applied::Deployed { outcome: DeployOutcome::Revised, .. }));
    assert!(revised(cluster.apply(keyed_request(2, "bob", "k", hello()))));
    cluster.deploy(test_app("hello", 3, 1, &[])).expect("another change in between");
    assert!(revised(cluster.apply(keyed_request(1 + IDEMPOTENCY_TTL_MILLIS, "ann", "k", hello()))));
}

#[test]
fn refuses_a_key_used_for_another_change() {
    let mut cluster = Cluster::new();
    let delete = || Change::DeleteApp(DeleteApp { app: support::app("hello") });
    assert!(matches!(cluster.apply(keyed_request(1, "ann", "k", delete())), Err(Refused::UnknownApp { .. })));
    cluster.apply(keyed_request(2, "ann", "k", test_app("hello", 1, 1, &[]).deploy_change())).expect("a refusal does not use up the key");
    let refused = cluster.apply(keyed_request(3, "ann", "k", delete())).expect_err("the key belongs to a deployment");
    expect![[r#"
        E0416 the idempotency key `k` was used for another request within the last day
        at  
        help: generate a new key for every new request
    "#]]
    .assert_eq(&support::text(&refused));
    for key in ["", &"k".repeat(129)] {
        assert!(matches!(cluster.apply(keyed_request(3, "ann", key, delete())), Err(Refused::Invalid { .. })));
    }
    cluster.apply(keyed_request(3, "ann", &"k".repeat(128), delete())).expect("the maximum length is valid");
}

#[test]
fn idempotency_ignores_server_generated_fields() {
    let mut cluster = Cluster::new();
    let put = |sealed: u8, expected_version: u64| match support::secret("db", SecretKind::Opaque, &["password"]) {
        Change::PutSecret(put) => {
            Change::PutSecret(PutSecret { sealed: SealedBytes(vec![sealed; 10]), expected_version: Some(Index(expected_version)), ..put })
        }
        other => unreachable!("{other:?}"),
    };
    let first = cluster.apply(keyed_request(1, "ann", "k", put(1, 0))).expect("it is new");
    let version = cluster.state.secret(&support::object("db")).expect("there").version;
    cluster.apply(keyed_request(2, "bob", "k", put(2, version.0))).expect("another change in between");
    let before = cluster.state.secret(&support::object("db")).expect("there").clone();
    // Sealed again, for the current version.
    let again = keyed_request(3, "ann", "k", put(3, before.version.0));
    let CommandV1::User(asked) = &again else { unreachable!("a user command") };
    assert!(cluster.state.was_applied(asked));
    assert!(!cluster.state.was_applied(&UserCommand { key: None, ..asked.clone() }));
    assert_eq!(cluster.apply(again), Ok(first));
    assert_eq!(cluster.state.secret(&support::object("db")), Some(&before), "the later version stays");

    let rotate = |number: u8, after: Index| {
        Change::RotateAuthority(RotateAuthority {
            after,
            certificate: vec![number; 4],
            cross: vec![number; 3],
            key: SealedBytes(vec![number; 5]),
        })
    };
    let after = cluster.state.authorities().version;
    let first = cluster.apply(keyed_request(4, "ann", "r", rotate(1, after))).expect("no other rotation is in progress");
    let again = rotate(2, cluster.state.authorities().version);
    assert_eq!(cluster.apply(keyed_request(5, "ann", "r", again)), Ok(first));
}

/// Creates and revokes a token in turn, each time under a new key.
fn keyed_token_command(at: u64, number: u64) -> Command {
    let make = Change::CreateJoinToken(CreateJoinToken { expires_at: Timestamp(u64::MAX), ..join_token("w", NodeRole::Worker) });
    let revoke = Change::RevokeJoinToken(state::command::RevokeJoinToken { id: support::token("w") });
    Command::V1(keyed_request(at, "ann", &format!("k{number}"), if number.is_multiple_of(2) { make } else { revoke }))
}

#[test]
fn keeps_answers_for_the_minimum_ttl() {
    let mut state = Cluster::new().state;
    let count = IDEMPOTENCY_KEYS_SOFT_MAX as u64 + 10;
    for number in 0..count {
        state.apply(state.index().next(), &keyed_token_command(1, number)).expect("applies");
    }
    state.check().expect("every invariant holds");
    assert_eq!((state.newest_audit(), state.audit_after(0).count() as u64), (count, AUDIT_MAX));
    let sure = 1 + IDEMPOTENCY_MIN_TTL_MILLIS;
    for number in [0, 9, count - 1] {
        state.apply(state.index().next(), &keyed_token_command(sure - 1, number)).expect("returns the first answer");
    }
    assert_eq!(state.newest_audit(), count, "nothing was applied again");
    // After two minutes there are more answers than are kept for a day, and a new key evicts the oldest.
    state.apply(state.index().next(), &keyed_token_command(sure, count)).expect("applies");
    for number in [11, count - 1] {
        state.apply(state.index().next(), &keyed_token_command(sure, number)).expect("returns the first answer");
    }
    assert_eq!(state.newest_audit(), count + 1, "nothing was applied again");
    state.apply(state.index().next(), &keyed_token_command(sure, 9)).expect("applies");
    assert_eq!(state.newest_audit(), count + 2, "the answer was evicted, so the change is applied again");
    state.check().expect("every invariant holds");
}

#[test]
fn audit_log_records_every_user_change() {
    let mut cluster = Cluster::new();
    cluster.apply(keyed_request(5, "ann", "k", Change::CreateJoinToken(join_token("w", NodeRole::Worker)))).expect("makes a token");
    cluster.apply(CommandV1::Join(joining(worker("b"), "w"))).expect("joins");
    cluster.apply(CommandV1::Join(joining(worker("b"), "w"))).expect("rejoins");
    cluster.apply(CommandV1::Join(joining(facts("c"), "w"))).expect_err("the token is for workers");
    cluster.deploy(test_app("team/hello", 1, 1, &[])).expect("deploys");
    cluster.request(Change::DeleteApp(DeleteApp { app: support::app("other") })).expect_err("the app does not exist");
    let before = (cluster.state.newest_event(), cluster.state.index());
    let witness = |action, object: &str| Change::RecordIntent(RecordIntent { action, object: object.into() });
    assert_eq!(cluster.request(witness(ExternalAction::RemoveMember, "member/b")), Ok(Applied::IntentRecorded));
    assert_eq!(cluster.state.newest_event(), before.0, "no event is recorded");
    cluster.request(witness(ExternalAction::GiveKey, &"x".repeat(5_000))).expect("the object is truncated");
    let lines: Vec<_> = cluster
        .state
        .audit_after(0)
        .map(|entry| {
            let outcome = match &entry.outcome {
                AuditOutcome::Done => "done".to_owned(),
                AuditOutcome::Begun => "begun".to_owned(),
                AuditOutcome::Refused { code, message } => format!("{code} {message}"),
            };
            let token = entry.token.as_ref().map_or("-", |token| token.as_str());
            let object: String = entry.object.chars().take(20).collect();
            format!("{} @{} {} {token} [{}] {} {object}: {outcome}", entry.sequence, entry.index, entry.by, entry.from, entry.verb)
        })
        .collect();
    expect![[r#"
        1 @2 ann - [10.0.0.1:9] create join-token/w: done
        2 @3 join-token/w w [] join node/b: done
        3 @5 join-token/w w [] join node/c: E0412 joining node `c`: its join token is for a worker, not for a server
        4 @6 ann - [] deploy app/team/hello: done
        5 @7 ann - [] delete app/other: E0402 app `other` does not exist
        6 @8 ann - [] remove member/b: begun
        7 @9 ann - [] give xxxxxxxxxxxxxxxxxxxx: begun"#]]
    .assert_eq(&lines.join("\n"));
}

fn divergence_of(reports: &[(u64, u8)], me: u64, mine: u8, voters: &[u64]) -> DivergenceCheck {
    let mut state = Cluster::new().state;
    let mut ask = |command| state.apply(state.index().next(), &Command::V1(command)).expect("applies");
    let Command::V1(token) = Command::user(Timestamp(1), "ann", Change::CreateJoinToken(join_token("s", NodeRole::Server)));
    ask(token);
    // The servers are the founder and 3, 4 and 5.
    for name in ["b", "c", "d"] {
        ask(CommandV1::Join(joining(facts(name), "s")));
    }
    for (node, hash) in reports {
        ask(CommandV1::ReportStateHash(ReportStateHash { node: NodeId(*node), index: Index(0), hash: [*hash; 32] }));
    }
    state.check().expect("every invariant holds");
    state.check_divergence(NodeId(me), (Index(0), [mine; 32]), &voters.iter().copied().map(NodeId).collect::<BTreeSet<_>>())
}

#[test]
fn detects_divergence_from_the_majority() {
    let diverged =
        |mine: u8, theirs: u8, majority| DivergenceCheck::Diverged { at: Index(0), mine: [mine; 32], theirs: [theirs; 32], majority };
    assert_eq!(divergence_of(&[], 1, 7, &[1]), DivergenceCheck::Agree, "alone");
    assert_eq!(divergence_of(&[], 1, 7, &[1, 3, 4]), DivergenceCheck::Undecided);
    assert_eq!(divergence_of(&[(3, 7)], 1, 7, &[1, 3, 4]), DivergenceCheck::Agree);
    assert_eq!(divergence_of(&[(3, 8)], 1, 7, &[1, 3, 4]), DivergenceCheck::Undecided, "one against one, and the third has not reported");
    assert_eq!(divergence_of(&[(3, 8), (4, 8)], 1, 7, &[1, 3, 4]), diverged(7, 8, true));
    assert_eq!(divergence_of(&[(3, 8), (4, 7)], 1, 7, &[1, 3, 4]), DivergenceCheck::Agree, "the other server has diverged");
    assert_eq!(
        divergence_of(&[(1, 8), (3, 8), (4, 7)], 1, 7, &[1, 3, 4]),
        DivergenceCheck::Agree,
        "the own state counts, not an earlier report"
    );
    assert_eq!(divergence_of(&[(3, 8)], 1, 7, &[1, 3]), diverged(7, 8, false), "two servers with different hashes");
    assert_eq!(divergence_of(&[(3, 8), (4, 9)], 1, 7, &[1, 3, 4]), diverged(7, 9, false), "three servers with different hashes");
    assert_eq!(divergence_of(&[(3, 8), (4, 8)], 5, 7, &[1, 3, 4]), diverged(7, 8, true), "a learner compares itself too");
    assert_eq!(divergence_of(&[(3, 8), (5, 8)], 1, 7, &[1, 3, 4]), DivergenceCheck::Undecided, "learners do not count");
}

#[test]
fn keeps_hashes_of_the_last_checkpoints() {
    let mut state: State = Cluster::new().state;
    let attest = |state: &mut State, at: u64, checkpoint: u64| {
        let attest = ReportStateHash { node: FOUNDER, index: Index(checkpoint), hash: [1; 32] };
        state.apply(Index(at), &Command::V1(CommandV1::ReportStateHash(attest))).expect("applies")
    };
    let every = CHECKPOINT_EVERY;
    assert_eq!(attest(&mut state, 2, every), Applied::StateHashReported { kept: false }, "the checkpoint is in the future");
    assert_eq!(attest(&mut state, every, every - 1), Applied::StateHashReported { kept: false }, "not a checkpoint");
    for number in 1..=10 {
        assert_eq!(attest(&mut state, number * every + 1, number * every), Applied::StateHashReported { kept: true });
    }
    assert_eq!(attest(&mut state, 10 * every + 2, every), Applied::StateHashReported { kept: false }, "the checkpoint was evicted");
    let kept: Vec<_> = state.reported_hashes().map(|(at, ..)| at.0 / every).collect();
    assert_eq!(kept, [7, 8, 9, 10]);
    assert_eq!(kept.len(), CHECKPOINTS_KEPT);
    state.check().expect("every invariant holds");
}
