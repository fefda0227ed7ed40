//! The cause of a stop is part of the state, and does not depend on its sentence.

use model::id::{InstanceId, PlacementId, RevisionNumber};
use state::{
    FOUNDER, State,
    command::{PlanStep, StopCause},
};

use crate::support::{Cluster, test_app};

const PLACEMENT: PlacementId = PlacementId(1);

/// The state after `stop`, and after a snapshot.
fn stopped(schema: u32, stop: impl FnOnce(&State) -> PlanStep) -> State {
    let mut cluster = Cluster::with_schema(schema);
    cluster.deploy(test_app("a", 1, 1, &[])).expect("deploys");
    let instance = InstanceId { component: "a/web".parse().expect("a component"), ordinal: 1 };
    let steps = vec![PlanStep::Place { instance, revision: RevisionNumber(1), node: FOUNDER }, stop(&cluster.state)];
    assert_eq!(cluster.apply_steps(steps), (2, 0));
    State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid")
}

fn cause_in(state: &State) -> Option<StopCause> {
    state.placement(PLACEMENT)?.stop_cause()
}

#[test]
fn the_cause_is_hashed_and_its_sentence_is_free() {
    let with = |cause, why: &str| stopped(16, |_| PlanStep::StopFor { placement: PLACEMENT, cause, why: why.to_owned() });
    assert_eq!(cause_in(&with(StopCause::Moved, "it went to b")), Some(StopCause::Moved));
    assert_eq!(cause_in(&with(StopCause::Unwanted, "moved to b")), Some(StopCause::Unwanted));
    assert_eq!(with(StopCause::Moved, "a").hash(), with(StopCause::Moved, "b").hash());
    assert_ne!(with(StopCause::Moved, "a").hash(), with(StopCause::Preempted, "a").hash());
}

#[test]
fn an_old_entry_has_its_cause_in_its_sentence() {
    for (cause, why) in [
        (StopCause::Unwanted, "`web` is scaled to 0"),
        (StopCause::Replaced, "its node stops, and other instances replaced it"),
        (StopCause::Moved, "moved to b: a had 2 instances, b had 0"),
        (StopCause::Preempted, "preempted by shop/web, which has priority 100"),
    ] {
        let state = stopped(15, |_| PlanStep::Stop { placement: PLACEMENT, why: why.to_owned() });
        assert_eq!(cause_in(&state), Some(cause));
    }
}
