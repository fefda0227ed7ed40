//! The causes of pending instances and failed certificate orders are stored beside their messages, and survive a snapshot.

use model::id::{InstanceId, Timestamp};
use state::{
    Command, State,
    command::{AcmeFailureCause, AcmeStep, CommandV1, PendingKind, PlanStep},
};

use crate::support::{Cluster, test_app};

fn restored(state: &State) -> State {
    let restored = State::restore(&mut state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(restored.hash(), state.hash());
    restored
}

fn kind_after(schema: u32, step: impl FnOnce(&State, InstanceId) -> PlanStep) -> PendingKind {
    let mut cluster = Cluster::with_schema(schema);
    cluster.deploy(test_app("a", 1, 1, &[])).expect("deploys");
    let instance = InstanceId { component: "a/web".parse().expect("a component"), ordinal: 1 };
    let step = step(&cluster.state, instance.clone());
    assert_eq!(cluster.apply_steps(vec![step]), (1, 0));
    restored(&cluster.state).app(&instance.component.app).expect("the app exists").pending[&instance].kind()
}

#[test]
fn a_pending_kind_does_not_depend_on_its_message() {
    for (kind, reason) in [(PendingKind::Memory, "out of RAM"), (PendingKind::Other, "waits for memory")] {
        assert_eq!(kind_after(17, |_, instance| PlanStep::MarkPendingFor { instance, kind, reason: reason.into() }), kind);
    }
}

#[test]
fn an_old_entry_has_its_kind_in_its_sentence() {
    for (kind, reason) in [
        (PendingKind::Other, "waits for a node: no worker has joined"),
        (PendingKind::Memory, "waits for memory: no node has 2Mi that is not booked"),
        (PendingKind::Preempts, "waits for instances that stop to make room for it, by `placement.priority`"),
        (PendingKind::Held, "waits for room: what is free is kept for an instance that comes first by `placement.priority`"),
    ] {
        assert_eq!(kind_after(16, |_, instance| PlanStep::MarkPending { instance, reason: reason.into() }), kind);
    }
}

#[test]
fn the_cause_of_a_failed_order_is_stored_if_its_entry_has_one() {
    let cause = AcmeFailureCause::Deferred { until: Timestamp(9) };
    let (host, at, message) = (|| "h.test".to_owned(), Timestamp(1), || "busy".to_owned());
    let old = AcmeStep::Failed { host: host(), at, message: message() };
    for (step, expected) in [(old, None), (AcmeStep::FailedFor { host: host(), at, cause, message: message() }, Some(cause))] {
        let mut state = Cluster::with_schema(17).state;
        state.apply(state.index().next(), &Command::V1(CommandV1::Acme(step))).expect("applies");
        assert_eq!(restored(&state).acme_failure("h.test").expect("the failure is stored").recorded_cause, expected);
    }
}
