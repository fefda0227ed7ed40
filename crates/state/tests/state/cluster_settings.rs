//! The Cluster object, the account at the issuer and failed orders: their commands, golden bytes and snapshot records.

use expect_test::expect;
use model::id::{Index, Timestamp};
use state::{
    Applied, PutOutcome, State,
    command::{AcmeAccount, AcmeStep, Change, CommandV1, ObjectMetadata, PutCluster, SealedBytes},
};

use crate::{
    golden::{check, check_change},
    support::Cluster,
};

const SPEC: &str = r#"{"trustedProxies":["10.0.0.0/8"]}"#;

fn put(spec: &str, expected_version: Option<Index>) -> Change {
    Change::PutCluster(PutCluster { metadata: ObjectMetadata::default(), spec: spec.to_owned(), expected_version })
}

fn account() -> CommandV1 {
    let (directory, email, thumbprint) = ("https://ca.test".into(), "a@b.test".into(), "print".into());
    CommandV1::Acme(AcmeStep::Account(AcmeAccount { directory, email, thumbprint, sealed: SealedBytes(vec![1, 2]) }))
}

fn failed(at: u64) -> CommandV1 {
    CommandV1::Acme(AcmeStep::Failed { host: "h.test".into(), at: Timestamp(at), message: "no".into() })
}

fn settled() -> CommandV1 {
    CommandV1::Acme(AcmeStep::Settled { host: "h.test".into() })
}

#[test]
fn a_put_creates_changes_or_leaves_the_cluster() {
    let mut cluster = Cluster::with_schema(13);
    for (spec, expected) in [(SPEC, PutOutcome::Created), (SPEC, PutOutcome::Unchanged), ("{}", PutOutcome::Changed)] {
        let applied = cluster.request(put(spec, None));
        assert!(matches!(applied, Ok(Applied::Put { outcome, .. }) if outcome == expected), "{applied:?}");
        assert_eq!(cluster.state.cluster_spec().to_text(), spec);
    }
    assert!(cluster.request(put(SPEC, Some(Index(0)))).is_err(), "it exists");
}

#[test]
fn failed_orders_are_counted_until_the_host_is_settled() {
    let mut cluster = Cluster::with_schema(13);
    for command in [failed(5), failed(9)] {
        cluster.apply(command).expect("is recorded");
    }
    assert_eq!(cluster.state.acme_failure("h.test").map(|failure| (failure.count, failure.at)), Some((2, Timestamp(9))));
    cluster.apply(settled()).expect("is recorded");
    assert_eq!(cluster.state.acme_failed_hosts().count(), 0);
}

#[test]
fn a_snapshot_keeps_settings_account_and_failures() {
    let mut cluster = Cluster::with_schema(13);
    cluster.request(put(SPEC, None)).expect("puts");
    for command in [account(), failed(5)] {
        cluster.apply(command).expect("is recorded");
    }
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(restored.cluster_spec().trusted_proxies, ["10.0.0.0/8"]);
    assert_eq!(restored.acme_account().map(|account| &*account.thumbprint), Some("print"));
    assert_eq!(restored.acme_failure("h.test").map(|failure| &*failure.message), Some("no"));
    let hash: String = restored.hash()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(restored.hash(), cluster.state.hash());
    expect!["591dae81396d1f52"].assert_eq(&hash);
}

#[test]
fn golden_bytes() {
    check_change(
        put("{}", Some(Index(7))),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b1a00000002 ......ann..t1.10.0.0.1:9..k.....
        7b7d0107                                                         {}..
    "#]],
    );
    check(
        account(),
        expect![[r#"
        000d000f68747470733a2f2f63612e74657374086140622e7465737405707269 ....https://ca.test.a@b.test.pri
        6e74020102                                                       nt...
    "#]],
    );
    check(
        failed(1_000),
        expect![[r#"
        000d0106682e74657374fbe803026e6f                                 ....h.test....no
    "#]],
    );
    check(
        settled(),
        expect![[r#"
        000d0206682e74657374                                             ....h.test
    "#]],
    );
}
