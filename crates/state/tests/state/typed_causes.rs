//! The causes of pending instances and failed certificate orders are stored beside their messages, and survive a snapshot.

use model::id::{InstanceId, Timestamp};
use state::{
    Command, State,
    command::{AcmeFailureCause, AcmeStep, CommandV1, PendingKind, PlanStep, TYPED_CAUSES_SCHEMA},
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
    assert_eq!(matches!(step, PlanStep::MarkPendingFor { .. }), schema >= TYPED_CAUSES_SCHEMA);
    assert_eq!(cluster.apply_steps(vec![step]), (1, 0));
    restored(&cluster.state).app(&instance.component.app).expect("the app exists").pending[&instance].kind()
}

#[test]
fn a_pending_kind_does_not_depend_on_its_message() {
    for (kind, reason) in [(PendingKind::Memory, "out of RAM"), (PendingKind::Other, "waits for memory")] {
        assert_eq!(kind_after(TYPED_CAUSES_SCHEMA, |_, instance| PlanStep::MarkPendingFor { instance, kind, reason: reason.into() }), kind);
    }
}

#[test]
fn the_pending_reasons_of_0_3_have_the_same_kind_at_both_schemas() {
    for (kind, reason) in [
        (PendingKind::Other, "waits for a node: no worker has joined"),
        (PendingKind::Memory, "waits for memory: no node has 2Mi that is not booked"),
        (PendingKind::Preempts, "waits for instances that stop to make room for it, by `placement.priority`"),
        (PendingKind::Held, "waits for room: what is free is kept for an instance that comes first by `placement.priority`"),
    ] {
        for schema in [TYPED_CAUSES_SCHEMA - 1, TYPED_CAUSES_SCHEMA] {
            assert_eq!(kind_after(schema, |state, instance| state.pending_step(instance, kind, reason.into())), kind);
        }
    }
}

#[test]
fn the_cause_of_a_failed_order_is_stored_once_all_servers_read_it() {
    let cause = AcmeFailureCause::Deferred { until: Timestamp(9) };
    for (schema, expected) in [(TYPED_CAUSES_SCHEMA - 1, None), (TYPED_CAUSES_SCHEMA, Some(cause))] {
        let mut state = Cluster::with_schema(schema).state;
        let step = state.acme_failure_step("h.test".into(), Timestamp(1), cause, "busy".into());
        assert_eq!(matches!(step, AcmeStep::Failed { .. }), expected.is_none());
        state.apply(state.index().next(), &Command::V1(CommandV1::Acme(step))).expect("applies");
        assert_eq!(restored(&state).acme_failure("h.test").expect("the failure is stored").recorded_cause, expected);
    }
}
