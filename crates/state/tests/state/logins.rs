//! Logins: replay protection, and revocation together with the rule.

use model::id::{Digest, Timestamp};
use state::{State, command::*, replay::Rule};

use crate::support::{self, Cluster};

const EXPIRY: Timestamp = Timestamp(u64::MAX);

pub fn put_rules(rules: &[u8]) -> Change {
    let put = PutCluster { metadata: ObjectMetadata::default(), spec: format!("{rules:?}"), expected_version: None };
    if rules.is_empty() {
        Change::PutCluster(put)
    } else {
        Change::PutClusterWithLogins(put, rules.iter().map(|rule| [*rule; 32]).collect())
    }
}

/// Exchanges the ID token with this `number` for the API token `loginNUMBER`.
pub fn login(state: &State, number: u64, rule: u8, subject: u8) -> Change {
    let token = CreateApiToken {
        id: support::token(&format!("login{number}")),
        secret_hash: [1; 32],
        name: "ci".to_owned(),
        role: ApiRole::Deployer,
        namespace: Some(support::name("builds")),
        expires_at: Some(EXPIRY),
    };
    Change::CreateLoginToken(CreateLoginToken {
        token,
        id_token: Digest::of(&number.to_le_bytes()).0,
        keep_until: EXPIRY,
        rule: [rule; 32],
        subject: [subject; 32],
        cluster_version: state.settings().map(|settings| settings.version).unwrap_or_default(),
    })
}

/// Has one login for each of the rules 1 and 2, and was restored from a snapshot.
pub fn cluster_with_logins() -> Cluster {
    let mut cluster = Cluster::with_schema(Rule::Logins.schema());
    cluster.request(put_rules(&[1, 2])).expect("the rules are stored");
    for rule in [1, 2] {
        cluster.request(login(&cluster.state, u64::from(rule), rule, 1)).expect("the login is accepted");
    }
    let state = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(state.hash(), cluster.state.hash());
    Cluster { state }
}

#[test]
fn an_id_token_stays_used_after_its_api_token_is_revoked() {
    let mut cluster = cluster_with_logins();
    cluster.request(Change::RevokeApiToken(RevokeApiToken { id: support::token("login1") })).expect("the token exists");
    let refused = cluster.request(login(&cluster.state, 1, 2, 1)).expect_err("a replay");
    assert!(refused.to_string().contains("only once"), "{refused}");
}

#[test]
fn removing_a_rule_revokes_its_tokens_permanently() {
    let mut cluster = cluster_with_logins();
    let in_flight = login(&cluster.state, 3, 1, 1);
    for (rules, expected) in [(&[2, 1][..], "login1 login2"), (&[2], "login2"), (&[1, 2], "login2"), (&[], "")] {
        cluster.request(put_rules(rules)).expect("the rules are stored");
        assert_eq!(cluster.state.api_tokens().map(|token| token.id.as_str()).collect::<Vec<_>>().join(" "), expected);
    }
    assert_eq!(cluster.request(in_flight).expect_err("the rule was removed").code(), model::Code::E0403);
}

#[test]
fn only_unexpired_tokens_keep_a_namespace_in_use() {
    let mut cluster = cluster_with_logins();
    cluster.request(support::namespace("builds", NamespacePolicy::default())).expect("the namespace is created");
    let delete = Change::DeleteNamespace(DeleteNamespace { name: support::name("builds"), expected_version: None });
    assert!(cluster.request(delete.clone()).is_err());
    cluster.request_at(EXPIRY.0, delete).expect("the tokens have expired");
}
