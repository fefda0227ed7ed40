//! Refuses what the CLI of 0.5 would get wrong without a word.

use api::v1::Effect;
use axum::http::{HeaderMap, header};
use control::admission::documents::ValidatedApp;
use model::Code;

use super::private_sites;
use crate::{api_error::ApiError, context::ServerContext};

const HELP: &str = concat!("upgrade the CLI to shoal ", env!("CARGO_PKG_VERSION"), ", also in CI");

fn is_caller(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"shoal/0.5."))
}

/// It cannot show the newer effects in `refusal`, and without a terminal it would confirm them by itself.
pub(super) fn make_final(headers: &HeaderMap, refusal: ApiError) -> ApiError {
    let is_newer =
        |effect: &&Effect| matches!(effect, Effect::ProtectionRemoved { .. } | Effect::TriggerPathHidden { was_public: true, .. });
    match refusal.detail().details.effects.iter().find(is_newer).filter(|_| is_caller(headers)) {
        Some(effect) => {
            ApiError::new(Code::E0414, format!("nothing was changed; with the change, {effect}"), format!("{HELP}, or pass --yes"))
        }
        None => refusal,
    }
}

/// It packs private files into a site.
pub(super) async fn check_sites(context: &ServerContext, headers: &HeaderMap, apps: &[ValidatedApp]) -> Result<(), ApiError> {
    for one in if is_caller(headers) { apps } else { &[] } {
        if let Some((name, path)) = private_sites::private_file(context, &one.app).await {
            let message = format!("nothing was changed; the site `{name}` of app {} would publish /{path}", one.app.id());
            return Err(ApiError::new(Code::E0414, message, format!("{HELP}; it leaves private files out")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::v1::ErrorDetail;

    use super::*;

    #[test]
    fn only_the_previous_cli_cannot_confirm_a_newer_effect() {
        let removed = Effect::ProtectionRemoved { object: "a route".to_owned(), field: "auth".to_owned() };
        let revoked = Effect::LoginsRevoked { rule: "ci".to_owned(), tokens: 1 };
        for (agent, effect, code) in
            [("shoal/0.5.0", &removed, "E0414"), ("shoal/0.5.0", &revoked, "E0433"), ("shoal/0.6.0", &removed, "E0433")]
        {
            let mut refusal = ErrorDetail::new(Code::E0433, "nothing was changed", "");
            refusal.details.effects = vec![effect.clone()].into();
            let headers = HeaderMap::from_iter([(header::USER_AGENT, agent.parse().expect("a header"))]);
            assert_eq!(make_final(&headers, refusal.into()).code(), code, "{agent} {effect}");
        }
    }
}
