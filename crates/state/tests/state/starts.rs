//! The record of components that have started, and the step to the schema that has it.

use model::id::{Index, NodeId, PlacementId, RevisionNumber, Timestamp};
use state::{
    FOUNDER, State,
    command::{Change, CommandV1, NodeFacts, PlacementPhase, PlanStep, ReleaseStep, SteerAction, SteerRollout, UpdateNode, UpdateStatus},
    replay::Rule,
};

use crate::support::{Cluster, app, facts, name, test_app};

#[derive(Debug, Clone, Copy)]
enum Step {
    Deploy(u8),
    Serve(u64),
    /// An instance of the revision on the node. Placements are numbered from 1.
    Place(u64, NodeId),
    Report(u64, bool),
}

use Step::{Deploy, Place, Report, Serve};

fn play(cluster: &mut Cluster, steps: &[Step]) {
    for step in steps {
        match *step {
            Deploy(version) => drop(cluster.deploy(test_app("hello", version, 1, &[])).expect("deploys")),
            Serve(revision) => {
                assert_eq!(cluster.apply_steps(vec![PlanStep::Serve { app: app("hello"), revision: RevisionNumber(revision) }]), (1, 0));
            }
            Place(revision, node) => {
                let ordinal = cluster.state.node(node).expect("it has joined").ordinal;
                let instance = format!("hello/web.{ordinal}").parse().expect("an instance");
                assert_eq!(cluster.apply_steps(vec![PlanStep::Place { instance, revision: RevisionNumber(revision), node }]), (1, 0));
            }
            Report(placement, is_ready) => {
                let node = cluster.state.placement(PlacementId(placement)).expect("it was placed").node;
                let phases = vec![(PlacementId(placement), if is_ready { PlacementPhase::Ready } else { PlacementPhase::Preparing })];
                cluster.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(3), node, phases })).expect("observes");
            }
        }
    }
}

/// Whether `web` has started in each revision, after a restart from a snapshot.
fn started(cluster: &Cluster) -> Vec<bool> {
    let state = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(state.hash(), cluster.state.hash());
    state.revisions(&app("hello")).map(|revision| state.has_started(revision, &name("web"))).collect()
}

const FIRST_SERVES: [Step; 4] = [Deploy(1), Serve(1), Place(1, FOUNDER), Report(1, true)];

#[test]
fn a_start_is_recorded_once_the_revision_has_the_traffic_and_stays_recorded() {
    let mut cluster = Cluster::with_schema(Rule::RecordedStarts.schema());
    for (steps, expected) in [
        (&FIRST_SERVES[..3], &[false][..]),
        (&[Report(1, true)], &[true]),
        (&[Report(1, false), Deploy(2), Place(2, FOUNDER)], &[true, false]),
        (&[Report(2, true)], &[true, false]),
        (&[Serve(2)], &[true, true]),
    ] {
        play(&mut cluster, steps);
        assert_eq!(started(&cluster), expected, "{steps:?}");
    }
}

#[test]
fn a_rollback_withdraws_the_starts_of_its_revision() {
    let mut cluster = Cluster::with_schema(Rule::RecordedStarts.schema());
    play(&mut cluster, &[&FIRST_SERVES[..], &[Deploy(2), Place(2, FOUNDER), Report(2, true)]].concat());
    let watch = PlanStep::Release { app: app("hello"), revision: RevisionNumber(2), expected: Index(0), step: ReleaseStep::Watch };
    assert_eq!(cluster.apply_steps(vec![watch]), (1, 0));
    assert_eq!(started(&cluster), [true, true]);
    cluster.request(Change::SteerRollout(SteerRollout { app: app("hello"), revision: None, action: SteerAction::Abort })).expect("aborts");
    assert_eq!(started(&cluster), [true, false]);
}

#[test]
fn every_instance_of_a_first_revision_must_start() {
    let mut cluster = Cluster::with_schema(Rule::RecordedStarts.schema());
    cluster.join_workers(&["b"]);
    let other = cluster.state.node_named("b").expect("it has joined").id;
    play(&mut cluster, &[Deploy(1), Serve(1), Place(1, FOUNDER), Place(1, other), Report(1, true)]);
    assert_eq!(started(&cluster), [false]);
    play(&mut cluster, &[Report(2, true)]);
    assert_eq!(started(&cluster), [true]);
}

#[test]
fn the_upgrade_records_exactly_what_was_inferred() {
    let second_serves =
        [&FIRST_SERVES[..], &[Deploy(2), Place(2, FOUNDER), Report(2, true), Serve(2), Report(2, false), Report(2, true)]].concat();
    for (steps, expected) in [
        (FIRST_SERVES[..3].to_vec(), &[false][..]),
        // No instance is ready at the time of the upgrade.
        ([&FIRST_SERVES[..], &[Report(1, false)]].concat(), &[true]),
        ([&FIRST_SERVES[..], &[Deploy(2)]].concat(), &[true, false]),
        ([&second_serves[..], &[Report(2, false), Deploy(3), Deploy(4)]].concat(), &[true, true, false, false]),
    ] {
        let mut cluster = Cluster::with_schema(Rule::RecordedStarts.schema() - 1);
        play(&mut cluster, &steps);
        assert_eq!(started(&cluster), expected, "{steps:?}");
        assert!(cluster.state.revisions(&app("hello")).all(|revision| revision.started.is_empty()), "older servers have no such record");
        let facts = NodeFacts { schema: Rule::RecordedStarts.schema(), ..facts("a") };
        cluster.apply(CommandV1::UpdateNode(UpdateNode { at: Timestamp(4), node: FOUNDER, facts })).expect("upgrades");
        assert!(cluster.state.has_schema(Rule::RecordedStarts.schema()));
        assert_eq!(started(&cluster), expected, "{steps:?}");
    }
}
