//! Tests of single commands for apps. `random_commands.rs` tests sequences.

use expect_test::expect;
use model::{
    frozen::{AppSpecV1, ComponentSpecV1, Frozen},
    id::{Index, PlacementId, RevisionNumber, Timestamp},
};
use state::{
    Applied, DeployOutcome, FOUNDER, Refused, Rollout, Unserved,
    command::{Change, CommandV1, DeleteApp, PlacementPhase, Plan, PlanStep, SCHEMA, Undo, UpdateStatus},
    limits::{EVENTS_MAX, REVISIONS_PER_APP_MAX},
};

use crate::support::{self, Cluster, route, test_app};

fn outcome(applied: Result<Applied, Refused>) -> (DeployOutcome, u64) {
    match applied {
        Ok(Applied::Deployed { outcome, revision, .. }) => (outcome, revision.0),
        other => panic!("expected a deploy, got {other:?}"),
    }
}

#[test]
fn changing_protection_creates_no_revision() {
    let mut cluster = Cluster::new();
    assert_eq!(outcome(cluster.deploy(test_app("hello", 1, 1, &[]))), (DeployOutcome::Created, 1));
    assert_eq!(outcome(cluster.deploy(test_app("hello", 1, 1, &[]))), (DeployOutcome::Unchanged, 1));
    assert_eq!(outcome(cluster.deploy(support::TestApp { protected: true, ..test_app("hello", 1, 1, &[]) })), (DeployOutcome::Adjusted, 1));
    assert_eq!(outcome(cluster.deploy(test_app("hello", 2, 1, &[]))), (DeployOutcome::Revised, 2));
    let record = cluster.app("hello");
    assert_eq!((record.wanted, record.protected, record.version), (RevisionNumber(2), false, Index(5)));
}

#[test]
fn refuses_unsupported_replicas() {
    let mut cluster = Cluster::new();
    for replicas in [0, 2] {
        let refused = cluster.deploy(test_app("hello", 1, replicas, &[])).expect_err("every node runs one instance");
        assert_eq!(refused, Refused::UnsupportedReplicas { component: "hello/web".parse().expect("a component"), replicas });
    }
    let refused = cluster.deploy(test_app("hello", 1, 3, &[])).expect_err("every node runs one instance");
    expect![[r#"
        E0107 deploying `hello/web`: 3 replicas are not supported yet, every node runs one instance of every component
        at spec.components.web.scale.replicas 
        help: apply the manifest with the `shoal` of the servers: `shoal version`
    "#]]
    .assert_eq(&support::text(&refused));
}

#[test]
fn refuses_a_version_conflict() {
    let mut cluster = Cluster::new();
    let with = |version: u8, expected_version| support::TestApp {
        expected_version: Some(Index(expected_version)),
        ..test_app("hello", version, 1, &[])
    };
    cluster.deploy(with(1, 0)).expect("it did not exist");
    let refused = cluster.deploy(with(2, 0)).expect_err("it exists");
    expect![[r#"
        E0403 app `hello` has changed: expected version 0, it has 2
        at metadata.resourceVersion 
        help: read it again (`shoal get app hello -o yaml`), merge your change and apply that, or leave `resourceVersion` out
    "#]]
    .assert_eq(&support::text(&refused));
    cluster.deploy(with(2, 2)).expect("the version is current");
}

#[test]
fn help_texts_name_the_namespace() {
    let app = support::app("team/hello");
    let revision = RevisionNumber(1);
    let version = Index(1);
    let refusals = [
        Refused::UnknownApp { app: app.clone() },
        Refused::UnknownRevision { app: app.clone(), revision, oldest: revision, newest: revision },
        Refused::NoEarlierRevision { app: app.clone(), revision },
        Refused::AlreadyWanted { app: app.clone(), revision },
        Refused::Conflict { app: app.clone(), expected: version, found: version },
        Refused::Deleting { app },
    ];
    for help in refusals.map(|refused| refused.problem().help) {
        assert!(help.contains(" -n team") && !help.contains("team/hello"), "{help}");
    }
}

#[test]
fn route_collision_names_the_owner() {
    let mut cluster = Cluster::new();
    cluster.deploy(test_app("hello", 1, 1, &[route("h.test", "/v1/")])).expect("the first app owns the route");
    let refused = cluster.deploy(test_app("team/other", 1, 1, &[route("h.test", "/"), route("h.test", "/v1")])).expect_err("collides");
    expect![[r#"
        E0401 deploying `team/other/web`: its route `h.test/v1` belongs to `hello/web`
        at spec.components.web.routes[1] belongs to `hello/web`
        help: choose another host or path, distinguish the two by `methods` or `headers`, or take the route from `hello/web`
    "#]]
    .assert_eq(&support::text(&refused));
    cluster.request(Change::DeleteApp(DeleteApp { app: support::app("hello") })).expect("deletes");
    cluster.deploy(test_app("team/other", 1, 1, &[route("h.test", "/v1")])).expect("the route is free");
}

#[test]
fn undo_creates_a_new_revision() {
    let mut cluster = Cluster::new();
    let undo = |to: Option<u64>| Change::Undo(Undo { app: support::app("hello"), to: to.map(RevisionNumber) });
    assert!(matches!(cluster.request(undo(None)), Err(Refused::UnknownApp { .. })));
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    assert!(matches!(cluster.request(undo(None)), Err(Refused::NoEarlierRevision { .. })));
    cluster.deploy(test_app("hello", 2, 1, &[])).expect("deploys");
    assert!(matches!(cluster.request(undo(Some(7))), Err(Refused::UnknownRevision { .. })));
    assert!(matches!(cluster.request(undo(Some(2))), Err(Refused::AlreadyWanted { .. })));
    cluster.request(undo(None)).expect("undo succeeds");
    let app = support::app("hello");
    let made = cluster.state.revision(&app, RevisionNumber(3)).expect("the new revision");
    let first = cluster.state.revision(&app, RevisionNumber(1)).expect("the first revision");
    assert_eq!((made.identity, made.note.as_str()), (first.identity, "undo of r2, back to r1"));
}

/// An undo skips a revision that failed or was replaced before it was ready. With an old schema, which does not record
/// this, it skips nothing.
#[test]
fn undo_skips_revisions_that_never_served() {
    for (schema, written, back) in [(2, [None; 2], 3), (SCHEMA, [Some(Unserved::Failed), Some(Unserved::Unready)], 1)] {
        let mut cluster = Cluster::with_schema(schema);
        cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
        assert_eq!(cluster.apply_steps(vec![serve(1), place(1)]), (2, 0));
        ready(&mut cluster, 1);
        cluster.deploy(test_app("hello", 2, 1, &[])).expect("deploys");
        let failed =
            PlanStep::FailRollout { app: support::app("hello"), revision: RevisionNumber(2), code: "E0301".into(), message: "no".into() };
        assert_eq!(cluster.apply_steps(vec![failed]), (1, 0));
        cluster.deploy(test_app("hello", 3, 1, &[])).expect("deploys");
        cluster.deploy(test_app("hello", 4, 1, &[])).expect("deploys");
        assert_eq!(cluster.apply_steps(vec![place(4)]), (1, 0));
        ready(&mut cluster, 2);
        assert_eq!(cluster.apply_steps(vec![serve(4)]), (1, 0));
        assert_eq!(unserved(&cluster), [None, written[0], written[1], None]);
        let undone = cluster.request(Change::Undo(Undo { app: support::app("hello"), to: None }));
        assert!(matches!(undone, Ok(Applied::Undone { restored, .. }) if restored == RevisionNumber(back)), "{undone:?}");
        assert_eq!(unserved(&cluster), [None, written[0], written[1], None, None]);
    }
}

/// After a failed third revision, two undos lead to the second and the first one. With an old schema the second undo
/// stays at the second revision.
#[test]
fn repeated_undo_goes_further_back() {
    for (schema, back) in [(3, [2, 2]), (SCHEMA, [2, 1])] {
        let mut cluster = Cluster::with_schema(schema);
        for revision in [1, 2] {
            cluster.deploy(test_app("hello", revision, 1, &[])).expect("deploys");
            assert_eq!(cluster.apply_steps(vec![place(revision.into())]), (1, 0));
            ready(&mut cluster, revision.into());
            assert_eq!(cluster.apply_steps(vec![serve(revision.into())]), (1, 0));
        }
        cluster.deploy(test_app("hello", 3, 1, &[])).expect("deploys");
        let failed =
            PlanStep::FailRollout { app: support::app("hello"), revision: RevisionNumber(3), code: "E0301".into(), message: "no".into() };
        assert_eq!(cluster.apply_steps(vec![failed]), (1, 0));
        for back in back {
            let undone = cluster.request(Change::Undo(Undo { app: support::app("hello"), to: None }));
            assert!(matches!(undone, Ok(Applied::Undone { restored, .. }) if restored == RevisionNumber(back)), "{schema}: {undone:?}");
        }
    }
}

/// The first revision gets the traffic before it is ready.
#[test]
fn late_readiness_marks_a_revision_as_served() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    let undo = || Change::Undo(Undo { app: support::app("hello"), to: None });
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    assert_eq!(cluster.apply_steps(vec![serve(1), place(1)]), (2, 0));
    cluster.deploy(test_app("hello", 2, 1, &[])).expect("deploys");
    assert_eq!(unserved(&cluster), [Some(Unserved::Unready), None]);
    assert!(matches!(cluster.request(undo()), Err(Refused::NoEarlierRevision { .. })));
    ready(&mut cluster, 1);
    assert_eq!(unserved(&cluster), [None, None]);
    assert!(matches!(cluster.request(undo()), Ok(Applied::Undone { restored: RevisionNumber(1), .. })));
}

/// `api` cannot start. `web` becomes ready before or after the next deploy.
#[test]
fn a_ready_sibling_does_not_hide_a_component_that_cannot_start() {
    for (schema, is_ready_first, expected) in
        [(16, true, None), (SCHEMA, true, Some(Unserved::Unready)), (SCHEMA, false, Some(Unserved::Unready))]
    {
        let mut cluster = Cluster::with_schema(schema);
        let Change::Deploy(mut deploy) = test_app("hello", 1, 1, &[]).deploy_change() else { panic!("expected a deploy") };
        let web = deploy.frozen.spec.components[0].clone();
        let api = ComponentSpecV1 { name: support::name("api"), ..web.clone() };
        deploy.frozen = Frozen::new("two components".to_owned(), AppSpecV1 { components: vec![api, web] });
        cluster.request(Change::Deploy(deploy)).expect("deploys");
        let place_api =
            PlanStep::Place { instance: "hello/api.1".parse().expect("an instance"), revision: RevisionNumber(1), node: FOUNDER };
        assert_eq!(cluster.apply_steps(vec![serve(1), place(1), place_api]), (3, 0));
        let phases = vec![(PlacementId(2), PlacementPhase::Failed { code: "E0303".into(), message: "no".into() })];
        cluster.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(3), node: FOUNDER, phases })).expect("observes");
        if is_ready_first {
            ready(&mut cluster, 1);
        }
        cluster.deploy(test_app("hello", 2, 1, &[])).expect("deploys");
        ready(&mut cluster, 1);
        assert_eq!(unserved(&cluster), [expected, None]);
    }
}

fn serve(revision: u64) -> PlanStep {
    PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(revision) }
}

fn place(revision: u64) -> PlanStep {
    PlanStep::Place { instance: "hello/web.1".parse().expect("an instance"), revision: RevisionNumber(revision), node: FOUNDER }
}

fn ready(cluster: &mut Cluster, placement: u64) {
    let phases = vec![(PlacementId(placement), PlacementPhase::Ready)];
    cluster.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(3), node: FOUNDER, phases })).expect("observes");
}

fn unserved(cluster: &Cluster) -> Vec<Option<Unserved>> {
    cluster.state.revisions(&support::app("hello")).map(|revision| revision.unserved).collect()
}

#[test]
fn prunes_history_but_keeps_the_serving_revision() {
    let mut cluster = Cluster::new();
    cluster.deploy(test_app("hello", 0, 1, &[])).expect("deploys");
    let serve = PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(1) };
    cluster.apply_steps(vec![serve]);
    for version in 1..100 {
        cluster.deploy(test_app("hello", version, 1, &[])).expect("deploys");
    }
    let kept: Vec<_> = cluster.state.revisions(&support::app("hello")).map(|revision| revision.number.0).collect();
    assert_eq!((kept[0], kept[1], kept.len()), (1, 51, REVISIONS_PER_APP_MAX + 1), "the last 50, and the serving one");
}

#[test]
fn skips_and_counts_stale_steps() {
    let mut cluster = Cluster::new();
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let place = |instance: &str, revision, node| PlanStep::Place {
        instance: instance.parse().expect("an instance"),
        revision: RevisionNumber(revision),
        node: model::id::NodeId(node),
    };
    let steps = vec![
        place("hello/web.1", 1, 1),
        place("hello/web.1", 1, 1),                                // twice
        place("hello/web.2", 1, 1),                                // not this node's number
        place("hello/db.1", 1, 1),                                 // no such component
        place("hello/web.1", 9, 1),                                // no such revision
        place("hello/web.1", 1, 7),                                // no such node
        place("other/web.1", 1, 1),                                // no such app
        PlanStep::Forget { placement: model::id::PlacementId(1) }, // still runs
    ];
    assert_eq!(cluster.apply_steps(steps), (1, 7));
}

#[test]
fn completes_the_rollout_when_every_instance_is_ready() {
    let mut cluster = Cluster::new();
    cluster.join_workers(&["b"]);
    let nodes: Vec<_> = cluster.state.nodes().map(|node| node.id).collect();
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let place = |ordinal: usize| PlanStep::Place {
        instance: format!("hello/web.{ordinal}").parse().expect("an instance"),
        revision: RevisionNumber(1),
        node: nodes[ordinal - 1],
    };
    let serve = PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(1) };
    assert_eq!(cluster.apply_steps(vec![serve, place(1), place(2)]), (3, 0));
    for (placement, expected) in [(1, Rollout::Progressing), (2, Rollout::Done)] {
        let phases = vec![(model::id::PlacementId(placement), PlacementPhase::Ready)];
        let seen = cluster.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(3), node: nodes[placement as usize - 1], phases }));
        assert_eq!(seen, Ok(Applied::StatusUpdated { changed: 1, stale: 0 }));
        assert_eq!(cluster.app("hello").rollout, expected);
    }
}

#[test]
fn records_the_phases_of_several_nodes_in_one_entry() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.join_workers(&["b"]);
    let nodes: Vec<_> = cluster.state.nodes().map(|node| node.id).collect();
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let place = |ordinal: usize| PlanStep::Place {
        instance: format!("hello/web.{ordinal}").parse().expect("an instance"),
        revision: RevisionNumber(1),
        node: nodes[ordinal - 1],
    };
    let serve = PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(1) };
    assert_eq!(cluster.apply_steps(vec![serve, place(1), place(2)]), (3, 0));
    let ready =
        |node, placement| UpdateStatus { at: Timestamp(3), node, phases: vec![(model::id::PlacementId(placement), PlacementPhase::Ready)] };
    let updates = vec![ready(nodes[0], 1), ready(nodes[0], 2), ready(nodes[1], 2)];
    assert_eq!(cluster.apply(CommandV1::UpdateStatuses(updates)), Ok(Applied::StatusUpdated { changed: 2, stale: 1 }));
    assert_eq!(cluster.app("hello").rollout, Rollout::Done);
    crate::golden::check(
        CommandV1::UpdateStatuses(vec![ready(FOUNDER, 1)]),
        expect_test::expect![[r#"
        0010010301010101                                                 ........
    "#]],
    );
}

#[test]
fn refuses_to_delete_a_protected_app() {
    let mut cluster = Cluster::new();
    let delete = || Change::DeleteApp(DeleteApp { app: support::app("hello") });
    cluster.deploy(support::TestApp { protected: true, ..test_app("hello", 1, 1, &[]) }).expect("deploys");
    assert_eq!(cluster.request(delete()), Err(Refused::Protected { app: support::app("hello") }));
    assert_eq!(outcome(cluster.deploy(test_app("hello", 1, 1, &[]))), (DeployOutcome::Adjusted, 1));
    assert_eq!(cluster.request(delete()), Ok(Applied::Deleted { app: support::app("hello"), gone: true }));
    assert_eq!(cluster.state.revisions(&support::app("hello")).count(), 0);
}

#[test]
fn event_buffer_evicts_the_oldest() {
    let mut cluster = Cluster::new();
    for version in 0..=EVENTS_MAX + 10 {
        cluster.deploy(test_app("hello", u8::try_from(version % 2).expect("a bit"), 1, &[])).expect("deploys");
    }
    let newest = cluster.state.newest_event();
    assert_eq!(cluster.state.events_after(0).count() as u64, EVENTS_MAX);
    assert_eq!(cluster.state.events_after(0).next().map(|event| event.sequence), Some(newest - EVENTS_MAX + 1));
    assert_eq!(cluster.state.events_after(newest - 3).count(), 3);
}

#[test]
#[should_panic(expected = "entry 1 comes after entry 1")]
fn panics_when_the_index_does_not_grow() {
    let mut cluster = Cluster::new();
    let empty = state::Command::V1(CommandV1::ApplyPlan(Plan::default()));
    let _ = cluster.state.apply(Index(1), &empty);
}
