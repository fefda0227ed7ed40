//! Volumes: the order of their grants, transfers, and their bytes in the log and in snapshots.

use expect_test::expect;
use model::id::{Index, NodeId, PlacementId, RevisionNumber};
use state::{
    Applied, State,
    command::{Change, DeleteObject, PlanStep, PutVolume, SCHEMA, TransferAction, VolumeStep},
};

use crate::{
    golden::check_change,
    support::{Cluster, object, test_app, text},
};

fn put(max_bytes: u64) -> Change {
    Change::PutVolume(PutVolume { id: object("v"), metadata: Default::default(), max_bytes, provider: None, expected_version: None })
}

fn delete() -> Change {
    Change::DeleteVolume(DeleteObject { id: object("v"), expected_version: None })
}

fn transfer(action: TransferAction) -> Change {
    Change::TransferVolume(object("v"), action)
}

/// Whether the step was applied.
fn advance(cluster: &mut Cluster, step: VolumeStep) -> bool {
    cluster.apply_steps(vec![PlanStep::Volume { volume: object("v"), step }]) == (1, 0)
}

fn last_grant(cluster: &Cluster) -> u64 {
    cluster.state.volume(&object("v")).expect("it exists").last_grant
}

/// A cluster with a Volume and two placements.
fn cluster() -> (Cluster, [PlacementId; 2]) {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.request(put(2 << 20)).expect("accepted");
    let ids = ["a", "b"].map(|app| {
        cluster.deploy(test_app(app, 1, 1, &[])).expect("accepted");
        let instance = format!("{app}/web.1").parse().expect("an instance");
        assert_eq!(cluster.apply_steps(vec![PlanStep::Place { instance, revision: RevisionNumber(1), node: NodeId(1) }]), (1, 0));
        cluster.state.placements().map(|placement| placement.id).max().expect("it was placed")
    });
    (cluster, ids)
}

#[test]
fn a_grant_needs_a_free_volume_and_survives_a_snapshot() {
    let (mut cluster, [first, second]) = cluster();
    assert!(advance(&mut cluster, VolumeStep::Grant { placement: first, after: 0 }));
    let number = last_grant(&cluster);
    assert!(!advance(&mut cluster, VolumeStep::Grant { placement: second, after: number }), "the holder still runs");
    for change in [put(1 << 20), delete()] {
        assert!(text(&cluster.request(change).expect_err("it is attached")).starts_with("E0417"));
    }
    cluster.request(put(3 << 20)).expect("it may grow");
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!((restored.hash(), restored.placement(first).and_then(|one| one.grant)), (cluster.state.hash(), Some(number)));

    cluster.apply_steps(vec![PlanStep::Stop { placement: first, why: "it is replaced".to_owned() }]);
    assert!(!advance(&mut cluster, VolumeStep::Grant { placement: second, after: 0 }), "the plan has missed a grant");
    assert!(!advance(&mut cluster, VolumeStep::Grant { placement: first, after: number }), "a placement gets one grant");
    assert!(advance(&mut cluster, VolumeStep::Grant { placement: second, after: number }));
    assert!(last_grant(&cluster) > number, "the numbers increase while the clock stands still");
}

#[test]
fn a_renewed_transfer_does_not_expire() {
    let (mut cluster, [placement, _]) = cluster();
    let Ok(Applied::TransferChanged { transfer: id }) = cluster.request_at(5_000, transfer(TransferAction::Borrow)) else {
        panic!("the Volume is not borrowed")
    };
    let import = transfer(TransferAction::Return { transfer: id, is_initialized: true });
    cluster.request(import.clone()).expect_err("it has no grant");
    assert!(advance(&mut cluster, VolumeStep::GrantTransfer { transfer: id, after: 0 }));
    let after = last_grant(&cluster);
    assert!(!advance(&mut cluster, VolumeStep::Grant { placement, after }), "the transfer holds the Volume");
    cluster.request_at(6_000, transfer(TransferAction::Renew { transfer: id })).expect("it is open");
    assert!(!advance(&mut cluster, VolumeStep::ExpireTransfer { transfer: id, renewed_at: model::id::Timestamp(5_000) }));
    cluster.request(import).expect("it is open");
    assert!(cluster.state.volume(&object("v")).is_some_and(|volume| volume.is_initialized && volume.transfer.is_none()));
}

#[test]
fn golden_bytes() {
    check_change(
        put(7),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b2601760000 ......ann..t1.10.0.0.1:9..k&.v..
        00070000                                                         ....
    "#]],
    );
    check_change(
        delete(),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b27017600   ......ann..t1.10.0.0.1:9..k'.v.
    "#]],
    );
    check_change(
        transfer(TransferAction::Return { transfer: Index(9), is_initialized: true }),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b2801760209 ......ann..t1.10.0.0.1:9..k(.v..
        01                                                               .
    "#]],
    );
}
