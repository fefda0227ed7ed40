//! Decides which login rule admits an ID token, and what it grants. The server verifies the signature between
//! [`candidate_rules`] and [`matching_rule`].

mod identity;

use api::v1::ErrorDetail;
use model::{
    Code,
    id::{Digest, Index, Name, Timestamp},
    login::{LoginRole, LoginRule},
};
use serde_json::Value;
use state::command::{ApiRole, CreateApiToken, CreateLoginToken};
use transport::ApiToken;
use web_token::{Claims, ParseError, Unverified};

pub use self::identity::Identity;
use self::identity::{find_claim, issued_to, scalar};

/// The tolerated difference between the clocks of issuer and server.
const SKEW_SECONDS: u64 = 60;

/// The state remembers an ID token until it expires. In GitLab, an ID token is valid until the timeout of its job.
const VALIDITY_DAYS_MAX: u64 = 7;

/// How long an expired ID token is remembered, in case the clock of the next leader is behind.
const RETENTION_SECONDS: u64 = 600;

/// The maximum length of a claim in a name or a message.
const CLAIM_CHARACTERS_MAX: usize = 100;

/// The maximum number of rules that a refusal explains.
const EXPLAINED_RULES_MAX: usize = 5;

/// The claims for the repository and the run in GitHub Actions and GitLab, and the term for a run.
const RUN_CLAIMS: [(&str, &str, &str); 2] = [("repository", "run_id", "run"), ("project_path", "job_id", "job")];

/// The values of the claims `typ` (Keycloak), `token_use` (Amazon Cognito), `token_type` and `tokenName` (ForgeRock)
/// in tokens that are not ID tokens.
const OTHER_TOKEN_TYPES: [&str; 8] = ["access", "access_token", "bearer", "dpop", "logout", "offline", "refresh", "refresh_token"];

/// Why an ID token gives no access. Never contains the values that a rule requires.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    #[error(transparent)]
    Unreadable(#[from] ParseError),
    #[error("there is no login rule `{0}`")]
    UnknownRule(Name),
    #[error("no login rule accepts its issuer `{0}`")]
    Issuer(String),
    #[error("no login rule accepts its audience `{0}`")]
    Audience(String),
    #[error("it is another type of token: {0}")]
    TokenType(String),
    #[error("it has no claim `sub`")]
    Subject,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    Early,
    #[error("it is valid for more than {VALIDITY_DAYS_MAX} days")]
    LongLived,
    #[error("its signature matches no key of the issuer")]
    Signature,
    #[error("its claims match no login rule: {reasons}")]
    Claims { reasons: String, lacks_claim: bool },
    #[error("it was already exchanged")]
    Replayed,
    #[error("it was issued before the cluster was restored or recovered, and may have been exchanged")]
    BeforeRecovery,
}

impl From<LoginRefusal> for ErrorDetail {
    fn from(refusal: LoginRefusal) -> Self {
        let help = match refusal {
            LoginRefusal::Unreadable(_) | LoginRefusal::Signature | LoginRefusal::Subject => "send an unmodified OpenID Connect ID token",
            LoginRefusal::TokenType(_) => "send the provider's `id_token`; access tokens and logout tokens cannot log in",
            LoginRefusal::Expired => "get a new ID token; a CI job can log in early with `shoal whoami`",
            LoginRefusal::Early => "check the clocks of the server and the issuer",
            LoginRefusal::LongLived => "request an ID token with a shorter lifetime",
            LoginRefusal::Replayed => "get a new ID token; if a CI job outlasts its login, raise `ttl` of the login rule",
            LoginRefusal::BeforeRecovery => "log in again, or run the CI job again; some providers backdate their tokens by five minutes",
            LoginRefusal::Claims { lacks_claim: true, .. } => {
                "ask an admin to add the claim to the ID token at the provider, to request its scope in `deviceFlow.scopes`, \
                 or to change `claims` of the login rule"
            }
            _ => "ask an admin to check `logins` in   shoal get cluster -o yaml",
        };
        Self::new(Code::E0423, format!("the ID token was refused: {refusal}"), help)
    }
}

/// The rules for the issuer and the audience of a token that is valid at `now`, in order.
///
/// # Errors
/// There is no such rule, or the token is not valid at `now`.
pub fn candidate_rules<'a>(
    rules: &'a [LoginRule],
    requested: Option<&Name>,
    claims: &Claims,
    now: Timestamp,
) -> Result<Vec<&'a LoginRule>, LoginRefusal> {
    let mut rules: Vec<_> = rules.iter().filter(|rule| requested.is_none_or(|name| *name == rule.name)).collect();
    if let Some(name) = requested.filter(|_| rules.is_empty()) {
        return Err(LoginRefusal::UnknownRule(name.clone()));
    }
    rules.retain(|rule| rule.issuer == claims.issuer);
    if rules.is_empty() {
        return Err(LoginRefusal::Issuer(printable(&claims.issuer)));
    }
    rules.retain(|rule| claims.audiences.contains(&rule.audience));
    let now = now.0 / 1_000;
    if rules.is_empty() {
        return Err(LoginRefusal::Audience(printable(&claims.audiences.join(", "))));
    }
    if claims.subject.is_none() {
        return Err(LoginRefusal::Subject);
    }
    if claims.expires.saturating_add(SKEW_SECONDS) < now {
        return Err(LoginRefusal::Expired);
    }
    if claims.not_before.max(issued_at(claims)) > now + SKEW_SECONDS {
        return Err(LoginRefusal::Early);
    }
    if claims.expires > now + SKEW_SECONDS + VALIDITY_DAYS_MAX * 86_400 {
        return Err(LoginRefusal::LongLived);
    }
    Ok(rules)
}

/// Refuses a token whose exchange the cluster may have lost in a recovery at `recovered_at`.
///
/// # Errors
/// The token may have been issued before that time.
pub fn check_recovery(claims: &Claims, recovered_at: Option<Timestamp>, now: Timestamp) -> Result<(), LoginRefusal> {
    // A recovery with a clock that was far ahead must not prevent all logins.
    let recovered_at = recovered_at.map(|at| at.0 / 1_000).filter(|at| *at <= now.0 / 1_000 + SKEW_SECONDS);
    // The earliest time at which a token without `iat` would have been accepted.
    let accepted_from = claims.expires.saturating_sub(SKEW_SECONDS + VALIDITY_DAYS_MAX * 86_400);
    if recovered_at.is_some_and(|at| issued_at(claims).max(accepted_from) < at) { Err(LoginRefusal::BeforeRecovery) } else { Ok(()) }
}

/// Refuses the other tokens that an issuer signs with the same key. `media_type` is the header `typ`.
///
/// ID tokens have no standard marker, so this recognizes the markers of the other types. The claims `scope` and `scp` are not such
/// markers, because some issuers add them to ID tokens.
///
/// # Errors
/// The token is not an ID token.
pub fn check_token_type(media_type: Option<&str>, claims: &Value) -> Result<(), LoginRefusal> {
    let refuse = |reason: String| Err(LoginRefusal::TokenType(reason));
    // Explicit types (RFC 8725, section 3.11), such as `at+jwt` and `logout+jwt`.
    let media_type = media_type.unwrap_or_default().to_ascii_lowercase();
    if media_type.trim_start_matches("application/").strip_suffix("+jwt").is_some_and(|name| !matches!(name, "id" | "id_token")) {
        return refuse(format!("its header `typ` is `{}`", printable(&media_type)));
    }
    for name in ["typ", "token_use", "token_type", "tokenName"] {
        if let Some(value) = claims[name].as_str().filter(|value| OTHER_TOKEN_TYPES.iter().any(|other| value.eq_ignore_ascii_case(other))) {
            return refuse(format!("its claim `{name}` is `{value}`"));
        }
    }
    // Logout tokens and other security events (RFC 8417).
    if claims["events"].is_object() {
        return refuse("it has the claim `events`".to_owned());
    }
    // `Claims::audiences` falls back to the `client_id` of an access token.
    if claims["aud"].is_null() {
        return refuse("it has no claim `aud`".to_owned());
    }
    Ok(())
}

/// The first rule whose required claims are all present.
///
/// # Errors
/// The first mismatch of each rule.
pub fn matching_rule<'a>(rules: &[&'a LoginRule], identity: &Identity) -> Result<&'a LoginRule, LoginRefusal> {
    let mut reasons = Vec::new();
    for &rule in rules {
        match rule_mismatch(rule, identity) {
            Some(reason) => reasons.push(format!("`{}` {reason}", rule.name)),
            None => return Ok(rule),
        }
    }
    reasons.truncate(EXPLAINED_RULES_MAX);
    Err(LoginRefusal::Claims { reasons: reasons.join("; "), lacks_claim: rule_needing_user_info(rules, identity).is_some() })
}

/// A rule for people that precedes all matching rules, and fails only because claims are missing.
pub fn rule_needing_user_info<'a>(rules: &[&'a LoginRule], identity: &Identity) -> Option<&'a LoginRule> {
    rules.iter().copied().take_while(|rule| rule_mismatch(rule, identity).is_some()).find(|rule| {
        rule.device_flow.is_some()
            && person_mismatch(&identity.id_token, &rule.audience).is_none()
            && rule.claims.iter().all(|(name, pattern)| identity.lacks(name) || mismatch(identity.source_of(name), name, pattern).is_none())
    })
}

fn rule_mismatch(rule: &LoginRule, identity: &Identity) -> Option<String> {
    if rule.device_flow.is_none() {
        return rule.claims.iter().find_map(|(name, pattern)| mismatch(&identity.id_token, name, pattern));
    }
    person_mismatch(&identity.id_token, &rule.audience)
        .or_else(|| rule.claims.iter().find_map(|(name, pattern)| mismatch(identity.source_of(name), name, pattern)))
}

/// The command that issues `token` under `rule`, which is part of the Cluster at `cluster_version`.
pub fn grant(
    rule: &LoginRule,
    cluster_version: Index,
    id_token: &Unverified<'_>,
    identity: &Identity,
    token: &ApiToken,
    now: Timestamp,
) -> CreateLoginToken {
    let expires_at = now.0.saturating_add(rule.ttl.0);
    let token = CreateApiToken {
        id: token.id.to_string().parse().expect("a generated token ID is valid"),
        secret_hash: token.hash().to_bytes(),
        // The prefix keeps a user from choosing the name of another rule's user, or of the local owner.
        name: format!("{}:{}", rule.name, caller_name(identity)),
        role: match rule.role {
            LoginRole::Viewer => ApiRole::Viewer,
            LoginRole::Deployer => ApiRole::Deployer,
            LoginRole::Admin => ApiRole::Admin,
        },
        namespace: rule.namespace.clone(),
        expires_at: Some(Timestamp(expires_at)),
    };
    CreateLoginToken {
        token,
        id_token: id_token.digest(),
        keep_until: Timestamp(id_token.claims.expires.saturating_add(RETENTION_SECONDS).saturating_mul(1_000).max(expires_at)),
        rule: rule.digest(),
        subject: Digest::of(format!("{} {}", rule.issuer, identity.id_token["sub"]).as_bytes()).0,
        cluster_version,
    }
}

fn issued_at(claims: &Claims) -> u64 {
    claims.to_json()["iat"].as_f64().unwrap_or_default() as u64
}

/// Why a token is not the result of a person's login at `client`. In the tokens of machines, `azp` may name the caller instead.
fn person_mismatch(claims: &Value, client: &str) -> Option<String> {
    // A job can choose any audience, and may carry the claims of the person who triggered it.
    if job_name(claims).is_some() {
        return Some("is for people, not for CI jobs".to_owned());
    }
    let Some(issued_to) = issued_to(claims) else {
        let has_other_audience = claims["aud"].as_array().is_some_and(|audiences| audiences.iter().any(|audience| audience != client));
        return has_other_audience.then(|| "requires the claim `azp` in a token with several audiences".to_owned());
    };
    (scalar(issued_to).as_deref() != Some(client))
        .then(|| format!("does not accept a token that was issued to the client {}", printable(&issued_to.to_string())))
}

fn mismatch(claims: &Value, name: &str, pattern: &str) -> Option<String> {
    let Some(value) = find_claim(claims, name) else {
        // Entra ID replaces more than 200 groups by a reference.
        let cause = if claims["_claim_names"].get(name).is_some() { "the issuer omitted because it is too long" } else { "is missing" };
        return Some(format!("requires the claim `{name}`, which {cause}"));
    };
    if name == "email" && !has_verified_email(claims) {
        return Some(
            "requires an address with `email_verified` (verify it at the provider, or match `sub` or `groups` in `claims`)".to_owned(),
        );
    }
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let matches = |text: String| pattern.strip_suffix('*').map_or(text == pattern, |prefix| text.starts_with(prefix));
    (!values.iter().filter_map(scalar).any(matches)).then(|| format!("does not accept {name} = {}", printable(&value.to_string())))
}

/// The repository and the run of a CI job, or the name of a person.
fn caller_name(identity: &Identity) -> String {
    let claim = |name: &str| text_claim(identity.source_of(name), name);
    let email = claim("email").filter(|_| has_verified_email(identity.source_of("email")));
    job_name(&identity.id_token).or(email).or_else(|| claim("preferred_username")).or_else(|| claim("sub")).unwrap_or_default()
}

fn job_name(claims: &Value) -> Option<String> {
    RUN_CLAIMS
        .into_iter()
        .find_map(|(repository, run, term)| Some(format!("{} {term} {}", text_claim(claims, repository)?, text_claim(claims, run)?)))
}

fn text_claim(claims: &Value, name: &str) -> Option<String> {
    scalar(&claims[name]).map(|text| printable(&text)).filter(|text| !text.is_empty())
}

fn has_verified_email(claims: &Value) -> bool {
    scalar(&claims["email_verified"]).as_deref() == Some("true")
}

fn printable(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(CLAIM_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_match_in_the_forms_that_providers_send() {
        for (claims, name, pattern, expected) in [
            (json!({"repository_id": "74"}), "repository_id", "74", None),
            (json!({"repository_id": "741"}), "repository_id", "74", Some("does not accept")),
            (json!({"runner_id": 1}), "runner_id", "1", None),
            (json!({"ref": "refs/tags/v1"}), "ref", "refs/tags/*", None),
            (json!({"ref": "refs/heads/refs/tags/v1"}), "ref", "refs/tags/*", Some("does not accept")),
            (json!({"ref": "*"}), "ref", "main", Some("does not accept")),
            (json!({"environment": null}), "environment", "*", Some("does not accept")),
            (json!({"groups": ["Everyone", "ops"]}), "groups", "ops", None),
            (json!({"groups": ["devops"]}), "groups", "ops", Some("does not accept")),
            (json!({}), "groups", "ops", Some("is missing")),
            (json!({"_claim_names": {"groups": "src1"}}), "groups", "ops", Some("too long")),
            (json!({"realm_access": {"roles": ["ops"]}}), "realm_access.roles", "ops", None),
            (json!({"kubernetes.io": {"namespace": "ci"}}), "kubernetes.io.namespace", "ci", None),
            (json!({"kubernetes.io": {"pod": {"name": "a"}}}), "kubernetes.io.pod.name", "a", None),
            (json!({"resource_access": {"shoal.cli": {"roles": ["ops"]}}}), "resource_access.shoal.cli.roles", "ops", None),
            (json!({"https://acme.example/roles": ["ops"]}), "https://acme.example/roles", "ops", None),
            (json!({"email": "a@b", "email_verified": true}), "email", "a@b", None),
            (json!({"email": "a@b", "email_verified": "true"}), "email", "a@b", None),
            (json!({"email": "a@b"}), "email", "a@b", Some("email_verified")),
        ] {
            let reason = mismatch(&claims, name, pattern);
            assert_eq!(reason.is_some(), expected.is_some(), "{claims}: {reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()), "{claims}");
        }
    }

    fn rule(claims: &Value, is_for_people: bool) -> LoginRule {
        let rule =
            json!({"name": "a", "issuer": "https://id.example", "audience": "shoal", "claims": claims, "role": "viewer", "ttl": 1000});
        LoginRule { device_flow: is_for_people.then(Default::default), ..serde_json::from_value(rule).expect("a rule") }
    }

    #[test]
    fn user_info_supplies_only_the_missing_claims_of_people() {
        let (ops, email) = (json!({"groups": "ops"}), json!({"email": "a@b"}));
        let verified = |address: &str, is_verified: bool| json!({"email": address, "email_verified": is_verified});
        for (required, mut id_token, mut user_info, is_accepted) in [
            (&ops, json!({}), ops.clone(), true),
            (&ops, json!({"groups": []}), ops.clone(), false),
            (&ops, json!({"azp": "wiki"}), json!({"azp": "shoal", "groups": "ops"}), false),
            (&json!({"a.b": "ops"}), json!({"a": {"b": "guests"}}), json!({"a.b": "ops"}), false),
            (&email, json!({}), verified("a@b", true), true),
            (&email, email.clone(), verified("a@b", true), true),
            (&email, email.clone(), email.clone(), false),
            (&email, email.clone(), verified("a@b", false), false),
            (&email, email.clone(), verified("other@b", true), false),
            (&email, verified("a@b", false), verified("a@b", true), false),
            (&email, json!({"email_verified": true}), email.clone(), false),
        ] {
            let case = format!("{id_token} {user_info}");
            (id_token["sub"], user_info["sub"]) = (json!("7"), json!("7"));
            let mut identity = Identity::new(id_token);
            identity.add_user_info(user_info).expect("the same subject");
            assert_eq!(matching_rule(&[&rule(required, true)], &identity).is_ok(), is_accepted, "{case}");
            assert!(matching_rule(&[&rule(required, false)], &identity).is_err(), "{case}");
        }
    }

    #[test]
    fn user_info_is_needed_only_if_it_can_change_the_matching_rule() {
        let identity = Identity::new(json!({"sub": "7", "email": "a@b"}));
        let [matching, groups, email, other_user] =
            [json!({"sub": "7"}), json!({"groups": "ops"}), json!({"email": "a@b"}), json!({"groups": "ops", "sub": "8"})]
                .map(|claims| rule(&claims, true));
        let for_jobs = rule(&json!({"groups": "ops"}), false);
        for (rules, is_needed) in
            [([&groups, &matching], true), ([&other_user, &email], true), ([&matching, &groups], false), ([&other_user, &for_jobs], false)]
        {
            assert_eq!(rule_needing_user_info(&rules, &identity).is_some(), is_needed, "{rules:?}");
        }
    }

    #[test]
    fn only_id_tokens_pass() {
        for (media_type, claims, is_accepted) in [
            (Some("JWT"), json!({"aud": "shoal", "repository": "acme/shop", "event_name": "push"}), true),
            (None, json!({"aud": ["shoal", "api"], "kubernetes.io": {"namespace": "ci"}}), true),
            (Some("JWT"), json!({"aud": "shoal", "azp": "1122"}), true),
            (Some("JOSE"), json!({"aud": "shoal", "scope": "write"}), true),
            (Some("JWT"), json!({"aud": "shoal", "typ": "ID"}), true),
            (Some("id_token+jwt"), json!({"aud": "shoal", "token_use": "id"}), true),
            (Some("at+jwt"), json!({"aud": "shoal"}), false),
            (Some("application/AT+JWT"), json!({"aud": "shoal"}), false),
            (Some("logout+jwt"), json!({"aud": "shoal"}), false),
            (Some("JWT"), json!({"aud": "shoal", "typ": "Bearer"}), false),
            (None, json!({"aud": "shoal", "token_use": "access"}), false),
            (None, json!({"aud": "shoal", "events": {"http://schemas.openid.net/event/backchannel-logout": {}}}), false),
            (None, json!({"aud": "shoal", "tokenName": "refresh_token"}), false),
            (None, json!({"client_id": "shoal"}), false),
        ] {
            assert_eq!(check_token_type(media_type, &claims).is_ok(), is_accepted, "{media_type:?} {claims}");
        }
    }

    #[test]
    fn a_person_needs_a_token_that_was_issued_to_the_client_of_the_rule() {
        for (claims, is_accepted) in [
            (json!({"aud": "shoal"}), true),
            (json!({"aud": ["shoal"]}), true),
            (json!({"aud": "shoal", "azp": ""}), true),
            (json!({"aud": ["shoal", "project"], "azp": "shoal"}), true),
            (json!({"aud": ["shoal", "wiki"]}), false),
            (json!({"aud": "shoal", "azp": "wiki", "client_id": "shoal"}), false),
            (json!({"aud": "shoal", "azp": ["wiki"]}), false),
            (json!({"aud": "shoal", "client_id": "wiki"}), false),
            (json!({"aud": "shoal", "cid": "wiki"}), false),
            (json!({"aud": "shoal", "appid": "wiki"}), false),
        ] {
            assert_eq!(person_mismatch(&claims, "shoal").is_none(), is_accepted, "{claims}");
        }
    }

    #[test]
    fn the_name_identifies_the_run_or_the_person() {
        for (claims, expected) in [
            (json!({"sub": "1", "repository": "acme/shop", "run_id": "9"}), "acme/shop run 9"),
            (json!({"sub": "1", "project_path": "acme/shop", "job_id": "302"}), "acme/shop job 302"),
            (json!({"sub": "1", "email": "ana@acme.example", "email_verified": true}), "ana@acme.example"),
            (json!({"sub": "1", "email": "ceo@acme.example", "preferred_username": "a\nna"}), "ana"),
            (json!({"sub": 17}), "17"),
        ] {
            assert_eq!(caller_name(&Identity::new(claims)), expected);
        }
    }
}
