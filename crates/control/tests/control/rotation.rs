//! A complete authority rotation with real keys.

use std::{collections::BTreeMap, time::Duration};

use api::{node::HeldAuthorities, peer::RotationPhase as Shown};
use control::rotation::{authority_set, next_authority, progress::RotationProgress, view};
use model::id::{Index, NodeId, Timestamp};
use state::{
    Applied, Command, FOUNDER, Refused, State,
    command::{Change, CommandV1, FoundCluster, NodeAddresses, NodeFacts, NodeKeys, RotateAuthority, SealedBytes},
};
use transport::{Authorities, Authority, AuthorityDigest, ClusterId, ClusterKey, Sealed as SealedKey};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// A founded cluster, its key and its authority.
fn founded() -> (State, ClusterKey, AuthorityDigest) {
    let cluster = ClusterId::random();
    let key = ClusterKey::random();
    let authority = Authority::create(cluster, NOW).expect("an authority");
    let node = NodeFacts {
        name: "one".into(),
        keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
        addresses: NodeAddresses::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1,
        cpu_millis: 1,
        release: "0.1.0".into(),
        schema: state::command::SCHEMA,
    };
    let ca_certificate = authority.certificate().der().to_vec();
    let ca_key = SealedBytes(authority.seal(&key).to_bytes());
    let found = FoundCluster { at: NOW, cluster: cluster.to_bytes(), ca_certificate, ca_key, node };
    let mut state = State::empty();
    apply(&mut state, Command::V1(CommandV1::FoundCluster(found))).expect("it is the first");
    (state, key, authority.digest())
}

fn apply(state: &mut State, command: Command) -> Result<Applied, Refused> {
    let index = Index(state.index().0 + 1);
    state.apply(index, &command)
}

fn rotate(state: &mut State, change: RotateAuthority) -> Result<Applied, Refused> {
    apply(state, Command::user(NOW, "ann", Change::RotateAuthority(change)))
}

/// Both roles of the only node confirm `version` and `shows`.
fn confirm(state: &mut State, version: u64, shows: AuthorityDigest) -> bool {
    let held = HeldAuthorities { version, shows };
    let heard = RotationProgress {
        own: (FOUNDER, held.clone()),
        workers: BTreeMap::from([(FOUNDER, (NOW, Some(held)))]),
        servers: BTreeMap::from([(FOUNDER, Some(Duration::ZERO))]),
        leading_for: Duration::from_secs(1),
        leading_since: NOW,
        now: NOW,
    };
    let Some(confirm) = heard.confirmation(state) else { return false };
    let confirmed = apply(state, Command::V1(CommandV1::ConfirmAuthority(confirm)));
    matches!(confirmed, Ok(Applied::AuthorityConfirmed { advanced: true, .. }))
}

/// Trusted and retired authorities, and the number of cross-signed certificates.
fn authority_digests(state: &State) -> (Vec<AuthorityDigest>, Vec<AuthorityDigest>, usize) {
    let list = authority_set::list(state).expect("certificates").expect("there was another one");
    assert_eq!(list.version, state.authorities().version.0);
    let set = Authorities::from_list(&list).expect("a set");
    let digests = |all: &[transport::AuthorityCertificate]| all.iter().map(transport::AuthorityCertificate::digest).collect();
    (digests(set.trusted()), digests(set.retired()), list.crosses.len())
}

#[test]
fn rotates_authority() {
    let (mut state, key, old) = founded();
    let shown = |state: &State| view::authority(state, state.cluster().expect("founded")).expect("certificates");
    assert!(authority_set::list(&state).expect("certificates").is_none(), "nodes need no set before the first rotation");
    assert_eq!((authority_set::pinned(&state), shown(&state).digest), (Some(old), old.to_string()));

    let (first, late) =
        (next_authority::create(&state, &key, NOW).expect("made"), next_authority::create(&state, &key, NOW).expect("made"));
    assert!(next_authority::create(&state, &ClusterKey::random(), NOW).is_err(), "another cluster's key opens nothing");
    rotate(&mut state, first).expect("begins");
    let began = state.index().0;
    let new: AuthorityDigest = shown(&state).rotation.expect("under way").next.parse().expect("a digest");
    assert_eq!((authority_digests(&state), authority_set::pinned(&state)), ((vec![old, new], vec![], 1), Some(old)));
    assert_eq!(authority_set::signing(&state), Some(old));
    assert!(!confirm(&mut state, began - 1, old), "no node has loaded the new authority");
    assert!(confirm(&mut state, began, old));

    assert_eq!((authority_digests(&state), authority_set::pinned(&state)), ((vec![new, old], vec![], 1), Some(old)));
    let rotation = shown(&state).rotation.expect("under way");
    assert_eq!((rotation.phase, rotation.waits_for.len()), (Shown::Renewing, 2));
    let stepped = state.authorities().version.0;
    assert!(!confirm(&mut state, stepped, old), "no node has renewed its certificate");
    assert!(confirm(&mut state, stepped, new));

    assert_eq!((authority_digests(&state), authority_set::pinned(&state)), ((vec![new], vec![old], 1), Some(new)));
    let after = shown(&state);
    assert_eq!((after.digest, after.retired.len(), after.behind.len()), (new.to_string(), 1, 0));
    let cluster = state.cluster().expect("founded");
    let sealed = SealedKey::from_bytes(&cluster.ca_key.0).expect("sealed");
    assert_eq!(Authority::open(&cluster.ca_certificate, &sealed, &key).expect("opens").digest(), new);
    // The cross-signature comes from an authority that no longer signs.
    assert!(matches!(rotate(&mut state, late), Err(Refused::Invalid { .. })));
    let again = next_authority::create(&state, &key, NOW).expect("made");
    rotate(&mut state, again).expect("another one begins");
}

#[test]
fn rotation_proceeds_without_away_nodes() {
    let (mut state, key, _) = founded();
    let change = next_authority::create(&state, &key, NOW).expect("made");
    rotate(&mut state, change).expect("begins");
    let heard = |seconds: u64| RotationProgress {
        own: (FOUNDER, HeldAuthorities { version: 2, shows: AuthorityDigest::from_bytes([9; 32]) }),
        workers: BTreeMap::new(),
        servers: BTreeMap::from([(FOUNDER, Some(Duration::ZERO)), (NodeId(9), None)]),
        leading_for: Duration::from_secs(seconds),
        leading_since: NOW,
        now: Timestamp(NOW.0 + seconds * 1000),
    };
    assert!(heard(29).confirmation(&state).is_some_and(|confirm| confirm.unreachable.is_empty()));
    let confirm = heard(31).confirmation(&state).expect("the worker is away");
    assert_eq!((confirm.confirmed.len(), confirm.unreachable.len()), (1, 1));
    let confirmed = apply(&mut state, Command::V1(CommandV1::ConfirmAuthority(confirm)));
    assert!(matches!(confirmed, Ok(Applied::AuthorityConfirmed { advanced: true, .. })), "{confirmed:?}");
}
