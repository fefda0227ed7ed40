//! Warns after `apply` about a database that cannot be used. Must never fail the command: the objects are written, and the servers keep trying.

use api::v1::{ProviderView, ValueAnswer};
use futures_util::future::join_all;
use model::{Code, id::ObjectId, kinds::Kind, problem::Problem};
use serde_json::Value;

use super::announce;
use crate::session::{self, Session};

/// Asks about those of `written` whose document has a `provider`, and adds the warnings to them.
pub async fn warn_of_unusable(written: &mut [ValueAnswer], documents: &[Value], session: &Session) {
    let provided: Vec<&Value> = documents.iter().filter(|document| document["spec"]["provider"].is_object()).collect();
    let check = async |value: &mut ValueAnswer| {
        let id: ObjectId = value.name.parse().ok()?;
        provided.iter().find(|document| document["kind"] == value.kind && document["metadata"]["name"] == id.name.as_str())?;
        let kind = Kind::named(&value.kind)?;
        let error = provider(kind, &id, session).await?.error?;
        let kind = kind.singular();
        let describe = format!("shoal describe {kind} {}{}", id.name, session::within(&id.namespace, &session.default_namespace()));
        let warning = Problem::new(Code::parse(&error.code).unwrap_or(Code::E0441), error.message)
            .help(format!("calls to the {kind} `{id}` fail until this is fixed; `{describe}` shows the current reason"));
        announce::warn(&warning, &session.terminal);
        value.warnings.push(warning);
        Some(())
    };
    join_all(written.iter_mut().map(&check)).await;
}

async fn provider(kind: Kind, id: &ObjectId, session: &Session) -> Option<ProviderView> {
    let client = session.client().await.ok()?;
    if kind == Kind::Queue { client.queue(id).await.ok()?.provider } else { client.store(id).await.ok()?.provider }
}
