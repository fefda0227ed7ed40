//! Validates `logins` of the Cluster. Every rule must require a claim that a stranger cannot obtain from the issuer.

use super::finding::{Check, clip};
use crate::{
    Code,
    login::{LoginRole, LoginRule},
    policy::Url,
    problem::Problem,
    quantity::Millis,
};

const TTL_MIN: Millis = Millis(1_000);

/// A token stays valid for this long after the provider has disabled its user.
const TTL_MAX: Millis = Millis(24 * 3_600_000);

/// Issuers at which anyone can get a token, and the claims that identify a customer. The names of repositories and
/// organizations are not listed, because a stranger can register a name after it was given up.
const PUBLIC_ISSUERS: [(&str, &[&str]); 5] = [
    ("token.actions.githubusercontent.com", &["repository_id", "repository_owner_id", "enterprise_id"]),
    ("gitlab.com", &["project_id", "namespace_id", "groups_direct"]),
    ("accounts.google.com", &["hd", "email", "sub"]),
    ("agent.buildkite.com", &["organization_id", "pipeline_id"]),
    ("app.terraform.io", &["terraform_organization_id", "terraform_project_id", "terraform_workspace_id"]),
];

/// The tenant of all personal Microsoft accounts.
const MICROSOFT_CONSUMERS: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

/// Claims that identify a caller at any other issuer. A claim that is not listed counts only as the rule's `identityClaim`.
const IDENTITY_CLAIMS: &[&str] =
    &["sub", "email", "groups", "roles", "oid", "tid", "repository_id", "repository_owner_id", "project_id", "namespace_id"];

/// Claims that all users of an issuer share, or can choose freely. They cannot be an `identityClaim`.
const COMMON_CLAIMS: &str = "iss aud azp client_id typ ver acr amr nonce scope token_use email_verified name given_name family_name \
    nickname locale ref ref_type ref_path ref_protected base_ref head_ref branch environment environment_protected deployment_tier \
    event_name pipeline_source workflow runner_environment repository_visibility project_visibility user_access_level";

pub(super) fn check_rules(check: &mut Check, rules: &[LoginRule]) {
    for (index, rule) in rules.iter().enumerate() {
        let mut invalid = |field: &str, fault: &str, help: &str| {
            let problem = Problem::new(Code::E0106, format!("login rule `{}` {fault}", rule.name));
            check.add(problem.label("invalid").help(help), format!("spec.logins[{index}].{field}"));
        };
        if rules[..index].iter().any(|earlier| earlier.name == rule.name) {
            invalid("name", "is defined twice", "give each rule a unique name");
        }
        if !Url::parse(&rule.issuer).is_some_and(|url| url.is_secure()) {
            invalid("issuer", "has an issuer that is not an https:// URL", "copy the claim `iss` of an ID token");
        }
        if rule.jwks_uri.as_deref().is_some_and(|uri| !Url::before_query(uri).is_some_and(|url| url.is_secure())) {
            invalid("jwksUri", "has a `jwksUri` that is not an https:// URL", "remove it to discover the keys from the issuer");
        }
        if rule.audience.trim().is_empty() {
            invalid("audience", "has an empty audience", "use the client ID for people, and `shoal` for CI");
        }
        if rule.role == LoginRole::Admin && rule.namespace.is_some() {
            invalid("namespace", "restricts an admin to a namespace", "use the role deployer, or remove `namespace`");
        }
        if !(TTL_MIN..=TTL_MAX).contains(&rule.ttl) {
            invalid("ttl", &format!("has a ttl of {}", rule.ttl), &format!("use {TTL_MIN} to {TTL_MAX}"));
        }
        for (name, value) in &rule.claims {
            if value.is_empty() || value.strip_suffix('*').unwrap_or(value).contains('*') {
                let help = "write an exact value, or a prefix followed by one `*`";
                invalid("claims", &format!("has an invalid value for the claim `{}`", clip(name)), help);
            }
        }
        if let Err(help) = identifies_caller(rule) {
            invalid("claims", &format!("could admit any user of {}", clip(&rule.issuer)), &help);
        }
    }
}

/// The error is the remedy.
fn identifies_caller(rule: &LoginRule) -> Result<(), String> {
    let mut exact = rule.claims.iter().filter(|(_, value)| !value.ends_with('*')).map(|(name, _)| name.as_str());
    let host = Url::parse(&rule.issuer).map_or("", |url| url.host);
    let public = PUBLIC_ISSUERS.iter().find(|(known, _)| known.eq_ignore_ascii_case(host)).map(|(_, claims)| *claims);
    let Some(claims) = (if rule.issuer.contains(MICROSOFT_CONSUMERS) { Some(["oid", "sub"].as_slice()) } else { public }) else {
        let declared = rule.identity_claim.as_deref().filter(|name| !COMMON_CLAIMS.split(' ').any(|common| common == *name));
        if exact.any(|name| IDENTITY_CLAIMS.contains(&name) || declared == Some(name)) {
            return Ok(());
        }
        return Err(format!(
            "in `claims`, require an exact value for one of: {}; or name another claim that users cannot set in `identityClaim`",
            IDENTITY_CLAIMS.join(", ")
        ));
    };
    // In the token of a GitLab job, `groups_direct` describes the user who triggered the job, in any project.
    let claims: Vec<_> = claims.iter().copied().filter(|name| *name != "groups_direct" || rule.device_flow.is_some()).collect();
    if exact.any(|name| claims.contains(&name)) {
        return Ok(());
    }
    Err(format!("in `claims`, require an exact value for one of: {}", claims.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const GITHUB: &str = "https://token.actions.githubusercontent.com";

    fn rule(fields: &Value) -> LoginRule {
        let mut rule = json!({"name": "a", "issuer": "https://id.example", "audience": "shoal", "claims": {"sub": "1"}, "role": "viewer", "ttl": 1000});
        rule.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
        serde_json::from_value(rule).expect("a rule")
    }

    #[track_caller]
    fn check(rules: &[LoginRule], expected: Option<&str>) {
        let mut check = Check::default();
        check_rules(&mut check, rules);
        let messages: Vec<_> = check.findings.into_iter().map(|finding| finding.problem.message).collect();
        assert_eq!(messages.len(), usize::from(expected.is_some()), "{rules:?}: {messages:?}");
        assert!(expected.is_none_or(|text| messages[0].contains(text)), "{messages:?}");
    }

    #[test]
    fn a_rule_must_identify_its_callers() {
        let consumers = format!("https://login.microsoftonline.com/{MICROSOFT_CONSUMERS}/v2.0");
        for (issuer, claims, is_valid) in [
            (GITHUB, json!({"repository_id": "74", "ref": "refs/tags/*"}), true),
            (GITHUB, json!({}), false),
            (GITHUB, json!({"repository_id": "7*"}), false),
            (GITHUB, json!({"repository": "acme/shop", "ref": "refs/heads/main"}), false),
            ("https://gitlab.com", json!({"project_id": "20"}), true),
            ("https://gitlab.com", json!({"groups_direct": "acme/ops"}), false),
            ("https://gitlab.com", json!({"ref_protected": "true"}), false),
            ("https://accounts.google.com", json!({"hd": "acme.example"}), true),
            ("https://accounts.google.com", json!({"email_verified": "true"}), false),
            (consumers.as_str(), json!({"tid": MICROSOFT_CONSUMERS}), false),
            ("https://login.microsoftonline.com/1234/v2.0", json!({"tid": "1234"}), true),
            ("https://id.example", json!({"groups": "ops"}), true),
            ("https://id.example", json!({"sub": "*", "ref": "main", "nickname": "ana"}), false),
            ("https://id.example", json!({"plan": "free"}), false),
            ("https://id.example", json!({"user_metadata.roles": "ops"}), false),
        ] {
            check(&[rule(&json!({"issuer": issuer, "claims": claims}))], (!is_valid).then_some("could admit any user"));
        }
    }

    #[test]
    fn an_admin_can_declare_the_identity_claim_of_an_unknown_issuer() {
        for (issuer, claims, declared, is_valid) in [
            ("https://id.example", json!({"realm_access.roles": "ops"}), "realm_access.roles", true),
            ("https://id.example", json!({"team": "ops*"}), "team", false),
            ("https://id.example", json!({"plan": "free"}), "team", false),
            ("https://id.example", json!({"email_verified": "true"}), "email_verified", false),
            (GITHUB, json!({"repository": "acme/shop"}), "repository", false),
        ] {
            let rule = rule(&json!({"issuer": issuer, "claims": claims, "identityClaim": declared}));
            check(&[rule], (!is_valid).then_some("could admit any user"));
        }
    }

    #[test]
    fn an_empty_device_flow_is_printed_and_compared() {
        let printed = |fields: Value| {
            let metadata = json!({"name": "cluster", "namespace": "default", "labels": {}, "annotations": {}, "protected": false});
            let cluster = json!({"metadata": metadata, "spec": {"logins": [rule(&fields)]}});
            crate::manifest::cluster_to_value(&serde_json::from_value(cluster).expect("a Cluster"))
        };
        let changes = crate::difference::document_changes(printed(json!({"deviceFlow": {}})), printed(json!({})));
        assert_eq!(changes.iter().map(|change| change.path.as_str()).collect::<Vec<_>>(), ["spec.logins[0].deviceFlow"]);
    }

    #[test]
    fn invalid_fields_are_refused() {
        for (fields, expected) in [
            (json!({"issuer": "http://id.example"}), "not an https:// URL"),
            (json!({"jwksUri": "http://id.example/keys"}), "`jwksUri`"),
            (json!({"audience": ""}), "empty audience"),
            (json!({"role": "admin", "namespace": "team"}), "restricts an admin"),
            (json!({"ttl": 90_000_000}), "ttl of 25h"),
            (json!({"claims": {"email": "*@acme.example"}}), "invalid value"),
            (json!({"claims": {"sub": ""}}), "invalid value"),
        ] {
            check(&[rule(&fields)], Some(expected));
        }
        check(&[rule(&json!({})), rule(&json!({}))], Some("defined twice"));
    }
}
