//! Updates the pinned authority of a context after a rotation. The connection has already verified that the old
//! authority signed the new one.

use api::v1::AuthorityView;
use transport::AuthorityDigest;

use super::config_file::{self, Contexts};
use crate::session::Session;

/// What to do with the pin after a connection followed a rotation.
#[derive(Debug, PartialEq, Eq)]
enum PinDecision {
    /// Pin the new authority.
    Replace,
    /// Keep the old pin: the rotation is in progress, and servers may still present the old authority.
    Keep,
}

/// Pins the new authority once every server presents it. A failure does not affect the command.
pub async fn update(session: &Session) {
    let Some((client, shown)) = session.rotated_authority() else { return };
    let Ok(view) = client.authority().await else { return };
    if decide(&view, shown) == PinDecision::Keep {
        return;
    }
    let result = match session.context_name() {
        Some(name) => save_pin(name, shown).map(|()| format!("context {name} now pins the new CA")),
        None => Ok(format!("pin the new CA: SHOAL_CA_DIGEST={shown}")),
    };
    match result {
        Ok(what) => session.terminal.hint(format!("the cluster's CA was rotated; {what}")),
        Err(why) => session.terminal.eprint(format!("warning: the cluster's CA was rotated, and the context cannot be updated: {why}")),
    }
}

fn decide(view: &AuthorityView, shown: AuthorityDigest) -> PinDecision {
    if view.rotation.is_none() && view.digest == shown.to_string() { PinDecision::Replace } else { PinDecision::Keep }
}

fn save_pin(name: &str, shown: AuthorityDigest) -> Result<(), String> {
    let path = config_file::default_path().ok_or("there is no directory for the context file")?;
    let text = |failure: crate::failure::Failure| failure.render(false);
    let mut contexts = Contexts::load(&path).map_err(text)?;
    let context = contexts.all.get_mut(name).ok_or("the context was removed")?;
    context.ca_digest = Some(shown);
    contexts.save(&path).map_err(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replaces_pin_after_rotation_has_ended() {
        let new = AuthorityDigest::from_bytes([1; 32]);
        let other = AuthorityDigest::from_bytes([2; 32]);
        let view = |digest: AuthorityDigest, rotates: bool| -> AuthorityView {
            let rotation =
                json!({"by": "ana", "since": "2026-11-21T20:00:00Z", "phase": "renewing", "next": new.to_string(), "waitsFor": []});
            let whole = json!({"digest": digest.to_string(), "notAfter": "2036-11-18T12:00:00Z", "rotation": rotates.then_some(rotation)});
            serde_json::from_value(whole).expect("valid API JSON")
        };
        assert_eq!(decide(&view(new, false), new), PinDecision::Replace);
        assert_eq!(decide(&view(new, true), new), PinDecision::Keep);
        assert_eq!(decide(&view(other, true), new), PinDecision::Keep);
        assert_eq!(decide(&view(other, false), new), PinDecision::Keep, "another rotation followed");
    }
}
