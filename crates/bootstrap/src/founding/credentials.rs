//! The credentials in a snapshot. Some may have been revoked since, so a restore needs a decision about them.

use model::id::Timestamp;
use state::{State, command::SecretKind};

/// What a restore does with the credentials of its snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialChoice {
    Keep,
    Revoke,
}

/// One line for each API token, Secret with API keys and login rule that would be valid after a restore at `now`.
pub(super) fn revived(saved: &State, now: Timestamp) -> Vec<String> {
    let tokens = saved.api_tokens().filter(|token| !token.is_expired(now) && !saved.is_login_token(&token.id)).map(|token| {
        let scope = token.namespace.as_ref().map_or_else(|| "all namespaces".to_owned(), |name| format!("the namespace `{name}`"));
        format!("API token `{}` ({}): {} of {scope}", token.name.escape_debug(), token.id, token.role)
    });
    let keys = saved.secrets().filter(|secret| secret.kind == SecretKind::ApiKeys).filter_map(|secret| {
        let names: Vec<&str> = secret.versions.last()?.keys.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| format!("API keys in the Secret `{}`: {}", secret.id, names.join(", ")))
    });
    let rules = saved.settings().map(|settings| settings.spec().logins).unwrap_or_default();
    let rules = rules.into_iter().map(|rule| format!("login rule for {}", rule.issuer.escape_debug()));
    tokens.chain(keys).chain(rules).collect()
}
