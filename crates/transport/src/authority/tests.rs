//! Certificates that the authority issues and rejects.

use rustls::pki_types::ServerName;

use super::*;
use crate::{
    certificate::Validity,
    fixture::{HOUR, NOW, TestCluster, after, before},
    identity::Role,
    seal::SealError,
};

const NAMES: [&str; 4] = ["api.example.com", "10.0.0.7", "::1", "localhost"];

fn names() -> Vec<String> {
    NAMES.map(str::to_owned).to_vec()
}

#[test]
fn certificate_has_requested_contents() {
    let cluster = TestCluster::new();
    let identity = cluster.identity(7, Role::Server);
    let key = KeyPair::generate().public();
    let issue = IssueParams { identity, key: &key, names: &names(), now: Timestamp(NOW.0 + 999), lifetime: HOUR * 24 };
    let der = CertificateDer::from(cluster.authority.issue(&issue).expect("a certificate"));
    assert_eq!(public_key_digest(&der), Ok(key.digest()));
    let validity = Validity::of(&der).expect("dates");
    assert_eq!((validity.not_before, validity.not_after), (before(NOW, HOUR * 2), after(NOW, HOUR * 24)));
    assert_eq!(validity.renew_at(), after(NOW, HOUR * 12));
    let certificate = EndEntityCert::try_from(&der).expect("a certificate");
    for name in NAMES.into_iter().chain([identity.name().as_str()]) {
        let name = ServerName::try_from(name).expect("a name");
        assert!(certificate.verify_is_valid_for_subject_name(&name).is_ok(), "{name:?}");
    }
    let again = cluster.authority.issue(&issue).expect("a certificate");
    let again = CertificateDer::from(again);
    assert_ne!(EndEntityCert::try_from(&again).expect("a certificate").serial(), certificate.serial(), "a number per certificate");
}

#[test]
fn rejects_reserved_and_invalid_names() {
    let cluster = TestCluster::new();
    let identity = cluster.identity(7, Role::Worker);
    let key = KeyPair::generate().public();
    let other = cluster.identity(1, Role::Server).name();
    for name in [
        other.as_str(),
        &other.to_uppercase(),
        &format!("{other}."),
        "shoal.internal",
        "x.shoal.internal",
        "*.example.com",
        "",
        "a b",
        "ä.example",
    ] {
        let issue = IssueParams { identity, key: &key, names: &[name.to_owned()], now: NOW, lifetime: HOUR };
        let error = cluster.authority.issue(&issue).expect_err("refused").to_string();
        assert!(error.starts_with(&format!("`{name}` cannot be in a certificate of worker node-7: ")), "{error}");
    }
    let many = vec!["a.example".to_owned(); NAMES_MAX + 1];
    let issue = IssueParams { identity, key: &key, names: &many, now: NOW, lifetime: HOUR };
    assert!(matches!(cluster.authority.issue(&issue), Err(AuthorityError::TooManyNames { names: 33, .. })));
    let stranger = NodeIdentity { cluster: ClusterId::random(), ..identity };
    let issue = IssueParams { identity: stranger, key: &key, names: &[], now: NOW, lifetime: HOUR };
    assert!(matches!(cluster.authority.issue(&issue), Err(AuthorityError::WrongCluster { .. })));
}

#[test]
fn restores_authority_from_sealed_key() {
    let cluster = TestCluster::new();
    let key = ClusterKey::random();
    let other = ClusterKey::random();
    let certificate = cluster.authority.certificate().der();
    let sealed = cluster.authority.seal(&key);
    let opened = Authority::open(certificate, &sealed, &key).expect("opened");
    assert_eq!((opened.digest(), opened.cluster()), (cluster.authority.digest(), cluster.authority.cluster()));
    // The restored authority signs like the original.
    let node = TestCluster { authority: opened }.node(7, Role::Server);
    assert!(crate::credentials::Credentials::new(node.key().clone(), node.certificate(), cluster.authority.certificate().clone()).is_ok());
    assert!(matches!(Authority::open(certificate, &sealed, &other), Err(AuthorityError::Sealed(SealError::WrongClusterKey { .. }))));
    let stranger = TestCluster::new();
    let found = Authority::open(stranger.authority.certificate().der(), &sealed, &key);
    assert!(matches!(found, Err(AuthorityError::Sealed(SealError::WrongContext { .. }))));
    let found = Authority::from_parts(stranger.authority.certificate().der(), cluster.authority.signer().clone());
    assert!(matches!(found, Err(AuthorityError::KeyMismatch)));
}
