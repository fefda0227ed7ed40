//! Tests of founding, joining, rejoining, replacing and removing nodes.

use expect_test::expect;
use model::id::{Digest, NodeId, PlacementId, RevisionNumber, Timestamp};
use state::{
    Applied, FOUNDER, Refused, Rollout, State,
    command::{
        Availability, Change, Command, CommandV1, CreateJoinToken, Join, NodeEvent, NodeEventKind, NodeFacts, NodeKeys, NodeRole,
        PlacementPhase, PlanStep, RecordEvents, RemoveNode, RevokeJoinToken, SetAvailability, UpdateNode, UpdateStatus,
    },
    refused::JoinTokenError,
};

use crate::support::{self, Cluster, facts, founding, join_token, joining, test_app, text, worker};

fn joined(applied: Result<Applied, Refused>) -> NodeId {
    match applied {
        Ok(Applied::Joined { node, fresh: true, .. }) => node,
        other => panic!("expected a fresh join, got {other:?}"),
    }
}

fn with_tokens() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.request(Change::CreateJoinToken(join_token("s", NodeRole::Server))).expect("makes a token");
    cluster.request(Change::CreateJoinToken(join_token("w", NodeRole::Worker))).expect("makes a token");
    cluster
}

#[test]
fn founds_the_cluster_once_and_refuses_earlier_joins() {
    let mut cluster = Cluster { state: State::empty() };
    let refused = cluster.apply(CommandV1::Join(joining(facts("b"), "s"))).expect_err("there is no cluster");
    assert_eq!(text(&refused).lines().next(), Some("E0415 joining node `b`: there is no cluster yet"));
    let only_worker = cluster.apply(founding(worker("a"))).expect_err("a worker cannot found a cluster");
    assert_eq!(text(&only_worker).lines().next(), Some("E0408 founding a cluster: its first node is a server"));
    assert_eq!(cluster.apply(founding(facts("a"))), Ok(Applied::Founded { node: FOUNDER }));
    let again = cluster.apply(founding(facts("b"))).expect_err("the cluster exists");
    expect![[r#"
        E0415 founding a cluster: this log holds the cluster 07070707070707070707070707070707 already
        at  
        help: a cluster is founded once, by its first server on an empty data directory
    "#]]
    .assert_eq(&text(&again));
}

/// The founder has the only id that is not a log index, and no join has the index of the first entry.
#[test]
fn node_ids_are_log_indexes_and_are_never_reused() {
    let mut cluster = with_tokens();
    assert_eq!(cluster.state.node_named("a").map(|node| node.id), Some(FOUNDER));
    let first = joined(cluster.apply(CommandV1::Join(joining(facts("b"), "s"))));
    assert_eq!(first.0, cluster.state.index().0);
    cluster.request(Change::RemoveNode(RemoveNode { node: first, lost: true })).expect("goes");
    let second = joined(cluster.apply(CommandV1::Join(joining(facts("b"), "s"))));
    assert!(first > FOUNDER && second > first);
    let numbers: Vec<_> = cluster.state.nodes().map(|node| (node.name.as_str(), node.ordinal)).collect();
    assert_eq!(numbers, [("a", 1), ("b", 2)], "the lowest free ordinal");
}

#[test]
fn join_token_checks_secret_role_expiry_and_uses() {
    let check = |token: CreateJoinToken, join: Join, expected: Option<JoinTokenError>| {
        let mut cluster = Cluster::new();
        cluster.request(Change::CreateJoinToken(token)).expect("makes a token");
        let refused = cluster.apply(CommandV1::Join(join.clone())).err();
        let reason = refused.map(|refused| match refused {
            Refused::JoinDenied { reason, .. } => reason,
            other => panic!("another refusal: {other:?}"),
        });
        assert_eq!(reason, expected, "{join:?}");
    };
    let server = || join_token("s", NodeRole::Server);
    let at = |at, join: Join| Join { at: Timestamp(at), ..join };
    check(server(), joining(facts("b"), "s"), None);
    check(server(), joining(facts("b"), "other"), Some(JoinTokenError::Unknown));
    check(CreateJoinToken { secret_hash: [0; 32], ..server() }, joining(facts("b"), "s"), Some(JoinTokenError::Unknown));
    check(server(), Join { join_token: None, ..joining(facts("b"), "s") }, Some(JoinTokenError::Missing));
    check(server(), at(999, joining(facts("b"), "s")), None);
    check(server(), at(1_000, joining(facts("b"), "s")), Some(JoinTokenError::Expired));
    let other = |token, node| Some(JoinTokenError::WrongRole { token, node });
    check(server(), joining(worker("b"), "s"), other(NodeRole::Server, NodeRole::Worker));
    check(join_token("w", NodeRole::Worker), joining(facts("b"), "w"), other(NodeRole::Worker, NodeRole::Server));
    check(join_token("w", NodeRole::Worker), joining(worker("b"), "w"), None);
}

#[test]
fn joining_consumes_one_use_of_the_token() {
    let mut cluster = Cluster::new();
    let token = CreateJoinToken { uses: Some(1), ..join_token("w", NodeRole::Worker) };
    cluster.request(Change::CreateJoinToken(token)).expect("makes a token");
    joined(cluster.apply(CommandV1::Join(joining(worker("b"), "w"))));
    let refused = cluster.apply(CommandV1::Join(joining(worker("c"), "w"))).expect_err("the token has one use");
    expect![[r#"
        E0412 joining node `c`: its join token is used up
        at  
        help: `shoal join-token create server` or `shoal join-token create worker` on a server creates a new token
    "#]]
    .assert_eq(&text(&refused));
    let id = cluster.state.node_named("b").map(|node| node.id).expect("the node joined");
    // A retry after a lost answer adds no node and consumes no use.
    assert_eq!(cluster.apply(CommandV1::Join(joining(worker("b"), "w"))), Ok(Applied::Joined { node: id, fresh: false, replaced: None }));
    let token = cluster.state.join_token(&support::token("w")).expect("the host is listed");
    assert_eq!((token.used, token.uses_left), (1, Some(0)));
}

#[test]
fn creating_a_token_removes_expired_ones() {
    let mut cluster = with_tokens();
    cluster.request(Change::RevokeJoinToken(RevokeJoinToken { id: support::token("w") })).expect("revokes");
    let refused = cluster.apply(CommandV1::Join(joining(worker("b"), "w")));
    assert!(matches!(refused, Err(Refused::JoinDenied { reason: JoinTokenError::Unknown, .. })));
    let again = cluster.request(Change::RevokeJoinToken(RevokeJoinToken { id: support::token("w") }));
    assert_eq!(again, Err(Refused::UnknownToken { id: support::token("w") }));
    let later = CreateJoinToken { expires_at: Timestamp(9_000), ..join_token("x", NodeRole::Worker) };
    cluster.request_at(1_000, Change::CreateJoinToken(later)).expect("makes a token");
    let left: Vec<_> = cluster.state.join_tokens().map(|token| token.id.as_str()).collect();
    assert_eq!(left, ["x"]);
}

#[test]
fn refuses_a_known_name_with_another_key() {
    let mut cluster = with_tokens();
    let copied = NodeFacts { name: "b".into(), ..facts("a") };
    let refused = cluster.apply(CommandV1::Join(joining(copied, "s"))).expect_err("the key belongs to another name");
    assert_eq!(
        text(&refused).lines().next(),
        Some("E0411 joining node `b`: its key belongs to node-1 already, under another name or role")
    );
    let imposter = NodeFacts { name: "a".into(), ..facts("other") };
    let refused = cluster.apply(CommandV1::Join(joining(imposter, "s"))).expect_err("the name belongs to another key");
    expect![[r#"
        E0411 joining node `a`: node-1 has that name, and another key
        at  
        help: choose another name with `--name`; when `a` is permanently lost, start this node with `--replace a`, or remove the lost node with `shoal node remove a --lost`
    "#]]
    .assert_eq(&text(&refused));
}

#[test]
fn rejoining_needs_no_token_and_updates_facts() {
    let mut cluster = Cluster::new();
    let back = |memory_bytes| CommandV1::Join(Join { at: Timestamp(9), join_token: None, node: NodeFacts { memory_bytes, ..facts("a") } });
    let events = cluster.state.newest_event();
    let known = Applied::Joined { node: FOUNDER, fresh: false, replaced: None };
    assert_eq!(cluster.apply(back(1 << 30)), Ok(known.clone()));
    assert_eq!(cluster.state.newest_event(), events, "unchanged facts give no event");
    assert_eq!(cluster.apply(back(2 << 30)), Ok(known));
    assert_eq!(cluster.state.node(FOUNDER).map(|node| node.memory_bytes), Some(2 << 30));
    assert_eq!(cluster.state.newest_event(), events + 1);
    let other = NodeFacts { keys: NodeKeys { server: None, ..facts("a").keys }, ..facts("a") };
    let refused = cluster.apply(CommandV1::UpdateNode(UpdateNode { at: Timestamp(9), node: FOUNDER, facts: other }));
    assert!(matches!(refused, Err(Refused::NameTaken { .. })), "an update cannot change keys");
}

fn place_on_every_worker(cluster: &mut Cluster) {
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let mut steps = vec![PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(1) }];
    let nodes: Vec<_> = cluster.state.nodes().map(|node| (node.id, node.ordinal)).collect();
    steps.extend(nodes.iter().map(|(node, ordinal)| PlanStep::Place {
        instance: format!("hello/web.{ordinal}").parse().expect("an instance"),
        revision: RevisionNumber(1),
        node: *node,
    }));
    assert_eq!(cluster.apply_steps(steps).1, 0);
}

#[test]
fn removing_a_node_removes_its_placements_and_completes_the_rollout() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    place_on_every_worker(&mut cluster);
    let observe = UpdateStatus { at: Timestamp(3), node: FOUNDER, phases: vec![(PlacementId(1), PlacementPhase::Ready)] };
    cluster.apply(CommandV1::UpdateStatus(observe)).expect("observes");
    assert_eq!(cluster.app("hello").rollout, Rollout::Progressing, "b is not ready");
    let b = cluster.state.node_named("b").map(|node| node.id).expect("the node joined");
    let events = cluster.state.newest_event();
    let gone = cluster.request(Change::RemoveNode(RemoveNode { node: b, lost: true }));
    assert_eq!(gone, Ok(Applied::NodeRemoved { node: b, placements: 1 }));
    assert_eq!(cluster.app("hello").rollout, Rollout::Done);
    let messages: Vec<_> =
        cluster.state.events_after(events).map(|event| format!("{:?} {}: {}", event.kind, event.object, event.message)).collect();
    expect![[r#"
        InstanceLost hello/web.2: b is lost
        RolloutDone hello: r1 serves, all its instances are ready
        NodeRemoved b: is lost, by ann"#]]
    .assert_eq(&messages.join("\n"));
    assert_eq!(cluster.state.known_keys().count(), 2, "only the keys of a are left");
}

/// A worker reports events of itself and of components placed on it.
#[test]
fn records_events_only_of_components_placed_on_the_node() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    place_on_every_worker(&mut cluster);
    let b = cluster.state.node_named("b").map(|node| node.id).expect("the node joined");
    cluster.deploy(test_app("bank/pay", 1, 1, &[])).expect("deploys without a placement");
    let mut report = |at: u64, component: Option<&str>| {
        let component = component.map(|component| component.parse().expect("a component"));
        let event = NodeEvent { at: Timestamp(at), kind: NodeEventKind::GuestsTrapped, component, message: "so".into() };
        cluster.apply(CommandV1::RecordEvents(RecordEvents { node: b, events: vec![event] }))
    };
    assert_eq!(report(5, Some("hello/web")), Ok(Applied::EventsRecorded { events: 1 }));
    assert_eq!(report(5, None), Ok(Applied::EventsRecorded { events: 1 }));
    assert_eq!(report(5, None), Ok(Applied::EventsRecorded { events: 0 }), "a new leader reports the same event again");
    assert_eq!(report(6, None), Ok(Applied::EventsRecorded { events: 1 }), "a later event");
    for foreign in ["bank/pay/web", "hello/other", "gone/web"] {
        assert_eq!(report(7, Some(foreign)), Ok(Applied::EventsRecorded { events: 0 }), "{foreign}");
    }
}

#[test]
fn refuses_to_remove_the_last_server() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    let refused = cluster.request(Change::RemoveNode(RemoveNode { node: FOUNDER, lost: true })).expect_err("one server must remain");
    expect![[r#"
        E0413 removing node `a`: it is the last server
        at  
        help: join another server first; to end a cluster, stop it
    "#]]
    .assert_eq(&text(&refused));
}

#[test]
fn replacement_keeps_name_and_ordinal_with_a_new_id() {
    let mut cluster = with_tokens();
    let lost = joined(cluster.apply(CommandV1::Join(joining(facts("b"), "s"))));
    place_on_every_worker(&mut cluster);
    let new = NodeFacts { name: "b".into(), ..facts("new") };
    let replaced = cluster.apply(CommandV1::Replace(joining(new.clone(), "s")));
    let id = NodeId(cluster.state.index().0);
    assert_eq!(replaced, Ok(Applied::Joined { node: id, fresh: true, replaced: Some(lost) }));
    let record = cluster.state.node_named("b").expect("the replacement");
    assert_eq!((record.id, record.ordinal, record.replaces), (id, 2, Some(lost)));
    assert_eq!(cluster.state.placements_on(lost).count(), 0);
    let again = cluster.apply(CommandV1::Replace(joining(new, "s")));
    assert_eq!(again, Ok(Applied::Joined { node: id, fresh: false, replaced: Some(lost) }), "a retry after a lost answer");
    let unknown = cluster.apply(CommandV1::Replace(joining(facts("c"), "s")));
    assert_eq!(unknown, Err(Refused::UnknownNode { node: "c".into() }));
}

/// A token for workers must not replace a server.
#[test]
fn replacement_must_have_every_role_of_the_lost_node() {
    let mut cluster = with_tokens();
    let lost = joined(cluster.apply(CommandV1::Join(joining(facts("b"), "s"))));
    let named = |node: NodeFacts| NodeFacts { name: "b".into(), ..node };
    let only = |node: NodeFacts| NodeFacts { keys: NodeKeys { worker: None, ..node.keys }, ..node };
    let refused = cluster.apply(CommandV1::Replace(joining(named(worker("new")), "w"))).expect_err("the server role is missing");
    expect![[r#"
        E0412 replacing node `b`: node-4 is a server, and the new one is none
        at  
        help: start it with every role of the lost node, or remove the lost node: `shoal node remove b --lost`
    "#]]
    .assert_eq(&text(&refused));
    let lesser = |role| Err(Refused::ReplacementLacksRole { name: "b".into(), lost, role });
    assert_eq!(cluster.apply(CommandV1::Replace(joining(only(named(facts("new"))), "s"))), lesser(NodeRole::Worker));
    let other = JoinTokenError::WrongRole { token: NodeRole::Worker, node: NodeRole::Server };
    let refused = cluster.apply(CommandV1::Replace(joining(named(facts("new")), "w")));
    assert_eq!(refused, Err(Refused::JoinDenied { name: "b".into(), reason: other }), "the token is for workers");
    assert_eq!(cluster.state.node_named("b").map(|node| node.id), Some(lost));
    let worker_alone = joined(cluster.apply(CommandV1::Join(joining(worker("c"), "w"))));
    let more = NodeFacts { name: "c".into(), ..facts("more") };
    let replaced = cluster.apply(CommandV1::Replace(joining(more, "s")));
    assert!(matches!(replaced, Ok(Applied::Joined { replaced: Some(old), .. }) if old == worker_alone), "more roles are allowed");
}

#[test]
fn schema_is_the_minimum_of_all_servers() {
    let mut cluster = with_tokens();
    let reading = |name: &str, schema| NodeFacts { schema, ..facts(name) };
    let writes = |cluster: &Cluster| cluster.state.cluster().map(|cluster| cluster.schema);
    let b = joined(cluster.apply(CommandV1::Join(joining(reading("b", 3), "s"))));
    assert_eq!(writes(&cluster), Some(1));
    let update = |schema| CommandV1::UpdateNode(UpdateNode { at: Timestamp(2), node: FOUNDER, facts: reading("a", schema) });
    cluster.apply(update(2)).expect("upgrades");
    assert_eq!(writes(&cluster), Some(2));
    let refused = cluster.apply(CommandV1::Join(joining(reading("c", 1), "s"))).expect_err("the log would be unreadable for it");
    expect![[r#"
        E0414 node `c`: its program reads commands up to version 1, and the cluster writes version 2
        at  
        help: start the node with the version of shoal that the servers run: `shoal version`
    "#]]
    .assert_eq(&text(&refused));
    assert!(matches!(cluster.apply(update(1)), Err(Refused::SchemaTooOld { .. })), "a server cannot read less than the cluster writes");
    cluster.apply(CommandV1::Join(joining(NodeFacts { schema: 0, ..worker("w") }, "w"))).expect("a worker reads no log");
    cluster.request(Change::RemoveNode(RemoveNode { node: FOUNDER, lost: false })).expect("another server remains");
    assert_eq!((writes(&cluster), cluster.state.servers().map(|node| node.id).collect::<Vec<_>>()), (Some(3), vec![b]));
}

#[test]
fn finds_node_and_role_by_key() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    let b = cluster.state.node_named("b").map(|node| node.id).expect("the node joined");
    let key = |text: &str| Digest::of(text.as_bytes()).0;
    assert_eq!(cluster.state.node_with_key(&key("server a")), Some((FOUNDER, NodeRole::Server)));
    assert_eq!(cluster.state.node_with_key(&key("worker b")), Some((b, NodeRole::Worker)));
    assert_eq!(cluster.state.node_with_key(&key("server b")), None);
    let Command::V1(CommandV1::User(user)) = Command::user(Timestamp(1), "ann", Change::CreateJoinToken(join_token("x", NodeRole::Server)))
    else {
        unreachable!("`Command::user` makes this variant")
    };
    assert!(!format!("{user:?}").contains("secret"), "`Debug` prints the hash of a secret: {user:?}");
}

#[test]
fn snapshot_keeps_node_availability() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    let node = cluster.state.node_named("b").map(|node| node.id).expect("the node joined");
    let before = cluster.state.hash();
    let set = |availability| Change::SetAvailability(SetAvailability { node, availability });
    let changed = |applied| matches!(applied, Ok(Applied::NodeUpdated { changed: true, .. }));
    assert!(changed(cluster.request(set(Availability::Drained))));
    assert!(!changed(cluster.request(set(Availability::Drained))), "the node is drained already");
    assert_ne!(cluster.state.hash(), before);
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is complete");
    assert_eq!((restored.hash(), restored.node(node).map(|node| node.availability)), (cluster.state.hash(), Some(Availability::Drained)));
    assert!(changed(cluster.request(set(Availability::Active))));
    let unknown = Change::SetAvailability(SetAvailability { node: NodeId(99), availability: Availability::Cordoned });
    assert!(matches!(cluster.request(unknown), Err(Refused::UnknownNode { .. })));
}
