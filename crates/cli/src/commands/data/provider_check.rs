//! Warns about a database that cannot be used, and about stored data that nothing declares. Must never fail the command: the objects are
//! written, and the servers keep trying.

use std::collections::BTreeSet;

use api::v1::{DataOwner, Outcome, ProviderView, StoredData, StoredKind, ValueAnswer};
use model::{
    Code,
    data_parts::VOLUME_SUFFIX,
    id::{Name, ObjectId},
    kinds::Kind,
    problem::Problem,
};
use serde_json::Value;

use super::announce;
use crate::{
    output::sanitize::sanitize_line,
    session::{self, Session},
};

/// A Store or a Queue with a provider.
struct Provided {
    kind: Kind,
    id: ObjectId,
    provider: ProviderView,
}

/// Asks about the databases that `written` names or has the Secret of, and adds the warnings to it.
pub async fn warn_after_apply(written: &mut [ValueAnswer], documents: &[Value], session: &Session) {
    let has_provider = documents.iter().any(|document| document["spec"]["provider"].is_object());
    let matters = |value: &&ValueAnswer| has_provider || value.kind == Kind::Secret.name() && value.outcome == Outcome::Changed;
    let namespaces: BTreeSet<Name> =
        written.iter().filter(matters).filter_map(|value| Some(value.name.parse::<ObjectId>().ok()?.namespace)).collect();
    let unknown = if has_provider { unknown_data(session).await } else { Vec::new() };
    for namespace in namespaces {
        for one in provided(&namespace, session).await.unwrap_or_default() {
            let find =
                |kind: Kind, id: &ObjectId| written.iter().position(|value| value.kind == kind.name() && value.name == id.to_string());
            let Some(position) = find(one.kind, &one.id).or_else(|| find(Kind::Secret, &one.secret())) else { continue };
            let value = &mut written[position];
            // Clusters that share a database have the same names for good.
            let is_news = |data: &&StoredData| data.owner != DataOwner::Other || value.outcome != Outcome::Unchanged;
            let namesakes = unknown.iter().filter(is_news).filter_map(|data| one.namesake_warning(data));
            let warnings: Vec<Problem> = one.outage_warning(session).into_iter().chain(namesakes).collect();
            warnings.iter().for_each(|warning| announce::warn(warning, &session.terminal));
            value.warnings.extend(warnings);
        }
    }
}

/// Warns if a database refuses the new version of `secret`.
pub async fn warn_after_secret(secret: &ObjectId, session: &Session) {
    let users = provided(&secret.namespace, session).await.unwrap_or_default();
    for warning in users.iter().filter(|one| one.secret() == *secret).filter_map(|one| one.outage_warning(session)) {
        announce::warn(&warning, &session.terminal);
    }
}

/// For a list: why some of `providers` cannot be used, and that there is more data than the list has.
pub(super) async fn note_trouble(providers: Vec<&ProviderView>, session: &Session) {
    let errors = providers.into_iter().filter_map(|provider| provider.error.as_ref());
    for line in errors.map(|error| format!("warning[{}]: {}", error.code, error.message)).collect::<BTreeSet<_>>() {
        session.terminal.eprint(sanitize_line(&line));
    }
    for data in unknown_data(session).await.iter().filter(|data| data.owner != DataOwner::Other) {
        session.terminal.eprint(sanitize_line(&format!("note: nothing declares the {data}; it is kept, see `shoal store unknown`")));
    }
}

impl Provided {
    fn secret(&self) -> ObjectId {
        ObjectId { namespace: self.id.namespace.clone(), name: self.provider.secret.clone() }
    }

    fn outage_warning(&self, session: &Session) -> Option<Problem> {
        let (error, kind, id) = (self.provider.error.as_ref()?, self.kind.singular(), &self.id);
        let describe = format!("shoal describe {kind} {}{}", id.name, session::within(&id.namespace, &session.default_namespace()));
        let help = format!("calls to the {kind} `{id}` fail until this is fixed; `{describe}` shows the current reason");
        Some(Problem::new(Code::parse(&error.code).unwrap_or(Code::E0441), error.message.clone()).help(help))
    }

    fn namesake_warning(&self, data: &StoredData) -> Option<Problem> {
        let name = data.name.as_ref()?;
        let kind = match data.kind {
            StoredKind::Bucket if name.ends_with(VOLUME_SUFFIX) => Kind::Volume,
            StoredKind::Bucket => Kind::Store,
            _ => Kind::Queue,
        };
        if name.rsplit_once('/')?.0 != self.id.to_string() || kind != self.kind {
            return None;
        }
        let help = match (data.kind, data.owner, &data.cluster) {
            (StoredKind::Backlog | StoredKind::Retention, ..) => {
                format!("declare it again, or delete it:   shoal store discard {}", data.id)
            }
            // An instance creates its directories at once, so the new Volume does not count as empty.
            (_, owner, cluster) if kind == Kind::Volume => {
                let from = cluster.as_ref().filter(|_| owner == DataOwner::Other).map(|cluster| format!(" --from {cluster}"));
                let command = format!("shoal store adopt {}{} --replace", data.id, from.unwrap_or_default());
                format!("the Volume starts empty; to use these files instead, scale its component to 0 and run:   {command}")
            }
            (_, DataOwner::Other, Some(cluster)) => {
                format!("it belongs to another cluster; if this cluster replaces it:   shoal store adopt --from {cluster}")
            }
            _ => "to use it, declare it and run:   shoal store adopt".to_owned(),
        };
        Some(Problem::new(Code::E0433, format!("the database keeps a {data} that this cluster does not know")).help(help))
    }
}

async fn unknown_data(session: &Session) -> Vec<StoredData> {
    let Ok(client) = session.client().await else { return Vec::new() };
    client.unknown_data().await.unwrap_or_default().items
}

async fn provided(namespace: &Name, session: &Session) -> Option<Vec<Provided>> {
    let client = session.client().await.ok()?;
    let (stores, queues) = tokio::try_join!(client.stores(Some(namespace)), client.queues(Some(namespace))).ok()?;
    let one =
        |kind, name, provider: Option<_>| Some(Provided { kind, id: ObjectId { namespace: namespace.clone(), name }, provider: provider? });
    let stores = stores.items.into_iter().filter_map(|store| one(Kind::Store, store.name, store.provider));
    let queues = queues.items.into_iter().filter_map(|queue| one(Kind::Queue, queue.name, queue.provider));
    let volumes = client.volumes(Some(namespace)).await.ok()?.items;
    Some(stores.chain(queues).chain(volumes.into_iter().filter_map(|volume| one(Kind::Volume, volume.name, volume.provider))).collect())
}
