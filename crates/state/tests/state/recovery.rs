//! Tests of recovery: which nodes remain, and that lost indexes and ids are never reused.

use model::{
    frozen::ComponentSpecV1,
    id::{Index, NodeId, Timestamp},
};
use state::{
    Applied, AuditOutcome, Authorities, FOUNDER, Refused, State,
    command::{
        Change, Command, CommandV1, NAMED_SCHEMA, NamedCommand, NodeAddresses, NodeFacts, NodeKeys, NodeRole, PlanStep, Recover,
        RemoveNode, Restore, Revocation, RotateAuthority, SealedBytes, SecretKind,
    },
    limits::RECOVERY_STEP,
    replay::Rule,
};

use crate::support::{Cluster, app, facts, join_token, joining, test_app, text, worker};

fn server_only(name: &str) -> NodeFacts {
    let facts = facts(name);
    NodeFacts { keys: NodeKeys { worker: None, ..facts.keys }, ..facts }
}

/// Servers `a`, `b` (no worker) and `c`, a worker `d`.
fn group() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.request(Change::CreateJoinToken(join_token("s", NodeRole::Server))).expect("makes a token");
    cluster.apply(CommandV1::Join(joining(server_only("b"), "s"))).expect("joins");
    cluster.apply(CommandV1::Join(joining(facts("c"), "s"))).expect("joins");
    cluster.join_workers(&["d"]);
    cluster
}

/// Recovers at the next recovery step.
fn recover(cluster: &mut Cluster, node: NodeId, facts: NodeFacts) -> Result<Applied, Refused> {
    let last = state::recovery_start_index(cluster.state.index());
    let recover = Recover { at: Timestamp(5), node, facts };
    let applied = cluster.state.apply(last.next(), &Command::V1(CommandV1::Recover(recover)));
    cluster.state.check().expect("every invariant holds");
    applied
}

fn servers(cluster: &Cluster) -> Vec<(String, u64)> {
    cluster.state.servers().map(|server| (server.name.clone(), server.id.0)).collect()
}

#[test]
fn recovery_keeps_the_remaining_server_and_retires_the_others() {
    let mut cluster = group();
    let c = cluster.state.node_named("c").expect("joined").id;
    let names = ["a", "c", "d"];
    assert_eq!(recover(&mut cluster, c, facts("c")), Ok(Applied::Recovered { node: c, retired: 2 }));
    assert_eq!(servers(&cluster), [("c".to_owned(), c.0)]);
    assert_eq!(
        cluster.state.nodes().map(|node| node.name.as_str()).collect::<Vec<_>>(),
        names,
        "`a` remains as a worker, `b` had no other role"
    );
    assert_eq!(recover(&mut cluster, c, facts("c")), Ok(Applied::Recovered { node: c, retired: 0 }), "repeating it changes nothing");
}

#[test]
fn audit_log_records_recovery_and_its_refusal() {
    let mut cluster = group();
    let c = cluster.state.node_named("c").expect("joined").id;
    let count = cluster.state.audit_after(0).count();
    let addresses = NodeAddresses { peer: "c:1".into(), ..NodeAddresses::default() };
    recover(&mut cluster, c, NodeFacts { addresses, ..facts("c") }).expect("the server exists");
    recover(&mut cluster, c, facts("other")).expect_err("the name and key differ");
    let index = cluster.state.index();
    let entries: Vec<_> = cluster.state.audit_after(0).skip(count).cloned().collect();
    let [done, refused] = entries.as_slice() else { panic!("one entry per recovery: {entries:?}") };
    assert_eq!((done.by.as_str(), done.from.as_str(), done.verb.as_str(), done.object.as_str()), ("node/c", "c:1", "recover", "cluster"));
    assert_eq!((&done.outcome, done.at, &done.token), (&AuditOutcome::Done, Timestamp(5), &None));
    assert!(matches!(&refused.outcome, AuditOutcome::Refused { code, .. } if code == "E0411"), "{refused:?}");
    assert_eq!(refused.index, index);
}

#[test]
fn recovering_server_replaces_the_node_of_its_name() {
    let mut cluster = group();
    let id = NodeId(state::recovery_start_index(cluster.state.index()).0);
    let again = NodeFacts { keys: facts("other").keys, ..facts("a") };
    assert_eq!(recover(&mut cluster, id, again), Ok(Applied::Recovered { node: id, retired: 2 }));
    let node = cluster.state.node_named("a").expect("the object exists");
    assert_eq!((node.id, node.replaces, node.ordinal), (id, Some(FOUNDER), 1), "it keeps the ordinal");
    let mut cluster = group();
    assert_eq!(recover(&mut cluster, id, facts("z")), Ok(Applied::Recovered { node: id, retired: 3 }));
    assert_eq!(servers(&cluster), [("z".to_owned(), id.0)]);
}

/// An app with fifty components.
fn large(name: &str) -> Change {
    let Change::Deploy(mut deploy) = test_app(name, 1, 1, &[]).deploy_change() else { panic!("it deploys") };
    let web = deploy.frozen.spec.components[0].clone();
    let named = |number| ComponentSpecV1 { name: format!("web{number}").parse().expect("a name"), ..web.clone() };
    deploy.frozen.spec.components = (0..50).map(named).collect();
    Change::Deploy(deploy)
}

#[test]
fn recovery_ignores_the_instance_limit() {
    let mut cluster = Cluster::new();
    let names: Vec<String> = (1..50).map(|number| format!("worker{number}")).collect();
    cluster.join_workers(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for number in 0..40 {
        cluster.request(large(&format!("app{number}"))).expect("the limit is not reached");
    }
    assert_eq!(cluster.state.desired_instances(), 100_000);
    let refused = cluster.apply(CommandV1::Join(joining(worker("one-more"), "workers"))).expect_err("the limit is reached");
    assert!(matches!(refused, Refused::LimitReached { limit: 100_000, .. }), "{refused:?}");
    let id = NodeId(state::recovery_start_index(cluster.state.index()).0);
    recover(&mut cluster, id, facts("z")).expect("recovery ignores the limit");
    assert!(cluster.state.desired_instances() > 100_000);
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(restored.hash(), cluster.state.hash());
}

#[test]
fn recovery_never_reuses_indexes_or_ids() {
    let mut cluster = group();
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let before = cluster.state.index();
    let c = cluster.state.node_named("c").expect("joined").id;
    recover(&mut cluster, c, facts("c")).expect("recovers");
    assert_eq!(cluster.state.index(), Index(RECOVERY_STEP + 1));
    assert!(cluster.state.changes_after(before).is_err(), "watches must list again");
    let revision = cluster.app("hello").wanted;
    let instance = "hello/web.1".parse().expect("an instance");
    cluster.apply_steps(vec![PlanStep::Place { instance, node: FOUNDER, revision }]);
    let placed = cluster.state.placements_of(&app("hello")).map(|placement| placement.id.0).min();
    assert!(placed.is_none_or(|placed| placed >= RECOVERY_STEP), "{placed:?}");
    let joined = cluster.apply(CommandV1::Join(joining(worker("e"), "workers"))).expect("joins");
    assert!(matches!(joined, Applied::Joined { node, .. } if node.0 > RECOVERY_STEP), "{joined:?}");
}

#[test]
fn refuses_recovery_with_invalid_facts() {
    let refused = |node: NodeId, facts: NodeFacts| {
        let refused = recover(&mut group(), node, facts).expect_err("refused");
        text(&refused).lines().next().unwrap_or_default().to_owned()
    };
    assert_eq!(refused(FOUNDER, worker("a")), "E0408 recovering the group: its first node is a server");
    assert!(refused(FOUNDER, facts("b")).starts_with("E0411"), "another name");
    assert!(refused(NodeId(2), facts("z")).contains("an id above all others"));
}

/// The entry of the server `name`, which makes the state the cluster `[id; 16]`.
fn restoring(cluster: &Cluster, name: &str, id: u8, is_drill: bool) -> Restore {
    let node = NodeId(state::recovery_start_index(cluster.state.index()).0);
    let facts = NodeFacts { keys: facts(&format!("new {id}")).keys, schema: Rule::Restores.schema(), ..facts(name) };
    let recover = Recover { at: Timestamp(5), node, facts };
    Restore { recover, cluster: [id; 16], ca_certificate: vec![id], ca_key: SealedBytes(vec![id, id]), is_drill }
}

/// Applies `restore`, and continues with a snapshot of the result.
fn restore(cluster: &mut Cluster, restore: &Restore) -> Result<Applied, Refused> {
    let index = Index(restore.recover.node.0).max(cluster.state.index()).next();
    let applied = cluster.state.apply(index, &Command::V1(CommandV1::Restore(restore.clone())));
    let read = State::restore(&mut cluster.state.records().map(Ok)).expect("every invariant holds");
    assert_eq!(read.hash(), cluster.state.hash());
    cluster.state = read;
    applied
}

#[test]
fn restored_cluster_keeps_no_node_join_token_or_authority() {
    for name in ["a", "d", "z"] {
        let mut cluster = group();
        cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
        let revision = cluster.app("hello").wanted;
        cluster.apply_steps(vec![PlanStep::Place { instance: "hello/web.1".parse().expect("an instance"), node: FOUNDER, revision }]);
        assert_eq!(cluster.state.placements().count(), 1);
        let rotate = RotateAuthority { after: Index(0), certificate: vec![77], cross: vec![78], key: SealedBytes(vec![79]) };
        cluster.request(Change::RotateAuthority(rotate)).expect("a rotation begins");
        let entry = restoring(&cluster, name, 42, false);
        restore(&mut cluster, &entry).expect("restores");
        let state = &cluster.state;
        assert_eq!(state.nodes().map(|node| node.id).collect::<Vec<_>>(), [entry.recover.node], "{name}");
        assert_eq!((state.placements().count(), state.join_tokens().count(), state.apps_count()), (0, 0, 1));
        let record = state.cluster().expect("a cluster");
        assert_eq!((record.id, &record.ca_certificate, &record.ca_key), (entry.cluster, &entry.ca_certificate, &entry.ca_key));
        assert_eq!((record.schema, state.authorities()), (Rule::Restores.schema(), &Authorities::default()));
        assert_eq!(state.audit_after(0).last().expect("an entry").verb, "restore");
        cluster.apply(CommandV1::Join(joining(worker("e"), "workers"))).expect_err("the token is of the saved cluster");
    }
}

#[test]
fn repeated_restore_keeps_what_the_new_cluster_has() {
    let mut cluster = group();
    let entry = restoring(&cluster, "z", 42, false);
    restore(&mut cluster, &entry).expect("restores");
    cluster.request(Change::CreateJoinToken(join_token("new", NodeRole::Worker))).expect("makes a token");
    restore(&mut cluster, &entry).expect("restores");
    assert_eq!(cluster.state.join_tokens().count(), 1);
}

#[test]
fn restore_revokes_logins_and_records_its_time() {
    let mut cluster = crate::logins::cluster_with_logins();
    assert_eq!((cluster.state.api_tokens().count(), cluster.state.recovered_at()), (2, None));
    let mut entry = restoring(&cluster, "z", 42, false);
    entry.recover.facts.schema = Rule::Logins.schema();
    restore(&mut cluster, &entry).expect("restores");
    assert_eq!((cluster.state.api_tokens().count(), cluster.state.recovered_at()), (0, Some(entry.recover.at)));
}

#[test]
fn restore_revokes_credentials_once() {
    let mut cluster = crate::logins::cluster_with_logins();
    for _ in 0..2 {
        cluster.request(crate::support::secret("staff", SecretKind::ApiKeys, &["ann"])).expect("puts");
    }
    let mut restore = restoring(&cluster, "z", 42, false);
    restore.recover.facts.schema = NAMED_SCHEMA;
    let (staff, start) = (cluster.state.secrets().next().expect("a Secret").id.clone(), restore.recover.node.0);
    let revocation = Revocation { api_keys: vec![(staff.clone(), SealedBytes(vec![9]))], cluster_spec: Some("{ }".to_owned()) };
    let command = Command::from(NamedCommand::RestoreAndRevoke { restore: Box::new(restore), revocation });
    for index in [start + 1, start + 2] {
        cluster.state.apply(Index(index), &command).expect("restores");
    }
    let state = State::restore(&mut cluster.state.records().map(Ok)).expect("every invariant holds");
    let versions = state.secret(&staff).expect("kept").versions.iter().map(|version| (version.number, version.sealed.0.clone()));
    assert_eq!(versions.collect::<Vec<_>>(), [(3, vec![9])]);
    assert_eq!(state.settings().expect("kept").spec, "{ }");
}

#[test]
fn chosen_voters_keep_their_bytes_and_survive_a_snapshot() {
    let (mut cluster, command) = (group(), Command::from(NamedCommand::ChooseVoters { count: 5 }));
    let bytes = bincode::serde::encode_to_vec(&command, bincode::config::standard()).expect("encodes");
    assert_eq!(bytes, b"\x00\x15\x16\xa1\x6cChooseVoters\xa1\x65count\x05");
    let before = cluster.state.chosen_voters();
    cluster.state.apply(cluster.state.index().next(), &command).expect("applies");
    let state = State::restore(&mut cluster.state.records().map(Ok)).expect("every invariant holds");
    assert_eq!((before, state.chosen_voters()), (None, Some(5)));
}

#[test]
fn a_removed_server_leaves_an_odd_number_of_chosen_voters() {
    for (count, removed, expected) in [(4, "c", 5), (4, "d", 4), (3, "c", 3), (5, "c", 5)] {
        let mut cluster = group();
        cluster.state.apply(cluster.state.index().next(), &NamedCommand::ChooseVoters { count }.into()).expect("applies");
        let node = cluster.state.nodes().find(|node| node.name.as_str() == removed).expect("a node").id;
        cluster.request(Change::RemoveNode(RemoveNode { node, lost: false })).expect("removes");
        assert_eq!(cluster.state.chosen_voters(), Some(expected), "{count} {removed}");
    }
}

#[test]
fn drill_lasts_until_the_next_restore() {
    let mut cluster = group();
    for (id, is_drill) in [(42, true), (43, false)] {
        let entry = restoring(&cluster, "z", id, is_drill);
        restore(&mut cluster, &entry).expect("restores");
        assert_eq!(cluster.state.is_drill(), is_drill);
    }
}

#[test]
fn refuses_restore_that_older_servers_could_join() {
    let mut cluster = group();
    let mut entry = restoring(&cluster, "z", 42, false);
    entry.recover.facts.schema = Rule::Restores.schema() - 1;
    assert!(matches!(restore(&mut cluster, &entry), Err(Refused::SchemaTooOld { .. })));
    assert_eq!(cluster.state.nodes().count(), 4);
}

#[test]
fn instance_limit_is_higher_in_a_cluster_of_new_servers() {
    let mut cluster = Cluster::with_schema(Rule::LargeClusters.schema());
    cluster.join_workers(&[]);
    for number in 1..100 {
        let facts = state::command::NodeFacts { schema: Rule::LargeClusters.schema(), ..worker(&format!("worker{number}")) };
        cluster.apply(CommandV1::Join(joining(facts, "workers"))).expect("joins");
    }
    for number in 0..40 {
        cluster.request(large(&format!("app{number}"))).expect("the limit is not reached");
    }
    let refused = cluster.request(large("one-more")).expect_err("the limit is reached");
    assert!(matches!(refused, Refused::LimitReached { limit: state::limits::INSTANCES_MAX, .. }), "{refused:?}");
}
