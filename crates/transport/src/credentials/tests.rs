//! Consistency of credentials and their files.

use std::{fs, os::unix::fs::PermissionsExt};

use super::*;
use crate::{
    authorities::AuthorityParts,
    fixture::{HOUR, NOW, TestCluster, after},
    identity::Role,
};

#[test]
fn credentials_survive_files() {
    let cluster = TestCluster::new();
    let node = cluster.node(7, Role::Server);
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("server");
    node.write(&path).expect("written");
    let read = Credentials::read(&path).expect("read");
    assert_eq!((read.identity(), read.key_digest(), read.validity()), (node.identity(), node.key_digest(), node.validity()));
    assert_eq!((read.certificate(), read.authority().digest()), (node.certificate(), cluster.authority.digest()));
    for file in [KEY_FILE, CHAIN_FILE] {
        assert_eq!(fs::metadata(path.join(file)).expect("there").permissions().mode() & 0o777, 0o600, "{file}");
    }
    // A renewal that was interrupted after writing the key.
    let renewed = cluster.renewed(node.identity(), node.key(), after(NOW, HOUR * 12));
    renewed.key().write(&path.join(KEY_FILE)).expect("written");
    assert_eq!(Credentials::read(&path).expect("read").certificate(), node.certificate());
    renewed.write(&path).expect("written");
    assert_eq!(Credentials::read(&path).expect("read").certificate(), renewed.certificate());
}

#[test]
fn a_certificate_from_the_future_is_renewed() {
    let cluster = TestCluster::new();
    let node = cluster.node(7, Role::Server);
    let issued_at_hour_24 = cluster.renewed(node.identity(), node.key(), after(NOW, HOUR * 24));
    for (hour, expected) in [(0, true), (21, true), (23, false), (24, false), (35, false), (37, true), (50, true)] {
        assert_eq!(issued_at_hour_24.needs_renewal(after(NOW, HOUR * hour)), expected, "at hour {hour}");
    }
}

#[test]
fn rejects_mismatched_credentials() {
    let cluster = TestCluster::new();
    let other = TestCluster::new();
    let node = cluster.node(7, Role::Server);
    let new = |key: &KeyPair, certificate: &[u8], cluster: &TestCluster| {
        Credentials::new(key.clone(), certificate, cluster.authority.certificate().clone()).err()
    };
    assert!(new(node.key(), node.certificate(), &cluster).is_none());
    assert!(matches!(new(&KeyPair::generate(), node.certificate(), &cluster), Some(CredentialsError::KeyMismatch)));
    assert!(matches!(
        new(node.key(), node.certificate(), &other),
        Some(CredentialsError::Refused(CertificateRefusal::WrongCluster { .. }))
    ));
    assert!(matches!(new(node.key(), b"none", &cluster), Some(CredentialsError::Certificate(_))));
    let directory = tempfile::tempdir().expect("a directory");
    node.write(directory.path()).expect("written");
    let chain = directory.path().join(CHAIN_FILE);
    let text = fs::read_to_string(&chain).expect("text");
    for broken in [String::new(), text[..text.len() / 2].to_owned(), format!("{text}{text}")] {
        fs::write(&chain, broken).expect("written");
        assert!(matches!(Credentials::read(directory.path()), Err(CredentialsError::Chain { .. })));
    }
}

#[test]
fn rejoining_replaces_stored_authorities() {
    let cluster = TestCluster::new();
    let (next, cross) = cluster.successor();
    let old = cluster.authority.certificate().der();
    let new = next.authority.certificate().der();
    let set = Authorities::new(&AuthorityParts { version: 7, trusted: &[new], retired: &[old], crosses: &[&cross] }).expect("a set");
    let node = next.node(7, Role::Server);
    let directory = tempfile::tempdir().expect("a directory");
    let rotated = Credentials::new(node.key().clone(), node.certificate(), set).expect("they belong together");
    rotated.write(directory.path()).expect("written");
    assert_eq!(Credentials::read(directory.path()).expect("read").authorities().version(), 7);
    // The cluster was restored from a backup older than the rotation, so the old authority signs again.
    cluster.node(9, Role::Server).write(directory.path()).expect("written");
    let read = Credentials::read(directory.path()).expect("read");
    assert_eq!((read.authorities().version(), read.authorities().signing().digest()), (0, cluster.authority.digest()));
    assert!(read.authorities().retired().is_empty());
}
