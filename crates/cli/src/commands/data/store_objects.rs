//! Lists and describes stores for `shoal get` and `shoal describe`.

use std::fmt::Write as _;

use api::v1::StoreView;
use model::{
    id::{ObjectId, Timestamp},
    kinds::Kind,
    manifest,
    provider::Provider,
    store::{Bucket, Store, StoreSpec},
};
use serde_json::{Value, json};

use crate::{
    commands::{
        cluster::resources::{self, parse_name},
        list_query::ListQuery,
    },
    failure::Failure,
    output::{age::age, format::Listing, stores as views, table::indented, views::TableShape},
    session::Session,
};

/// # Errors
/// E0402 when the named store does not exist.
pub async fn list(query: &ListQuery, session: &Session) -> Result<Listing, Failure> {
    let mut stores = match &query.name {
        Some(name) => vec![find(name, session).await?],
        None => session.client().await?.stores(resources::namespace_filter(query, session).as_ref()).await?.items,
    };
    stores.retain(|store| query.selects(&store.about.labels));
    let names = stores.iter().map(|store| format!("store/{}", store.name)).collect();
    Ok(Listing {
        table: views::stores(&stores, query.shape),
        objects: stores.iter().map(object).collect(),
        names,
        single: query.name.is_some(),
    })
}

pub async fn find(name: &str, session: &Session) -> Result<StoreView, Failure> {
    Ok(session.client().await?.store(&ObjectId { namespace: session.namespace(), name: parse_name(Kind::Store, name)? }).await?)
}

/// A Store in the form in which it can be applied again.
fn object(store: &StoreView) -> Value {
    let buckets = store.buckets.iter().map(|bucket| (bucket.name.clone(), Bucket { ttl: bucket.ttl, max_bytes: bucket.max_bytes }));
    let metadata = resources::metadata((&store.namespace, &store.name), &store.about, store.version);
    let provider = store.provider.as_ref().map(|view| Provider { url: view.url.clone(), secret: view.secret.clone() });
    let mut object = manifest::store_to_value(&Store { metadata, spec: StoreSpec { buckets: buckets.collect(), provider } });
    object["status"] =
        json!({"buckets": store.buckets, "storage": store.storage, "createdAt": store.created_at, "changedAt": store.changed_at});
    if let Some(provider) = &store.provider {
        object["status"]["provider"] = json!(provider);
    }
    object
}

pub async fn describe(name: &str, session: &Session, now: Timestamp) -> Result<String, Failure> {
    let store = find(name, session).await?;
    let mut text = resources::header(&store.name, &store.namespace);
    let _ = writeln!(text, "Created:     {} ({} ago)", store.created_at, age(store.created_at.0, now));
    let _ = writeln!(text, "Copies:      {}", views::copies(store.storage.as_ref(), store.provider.as_ref()));
    let _ = write!(text, "\nBuckets:\n{}", indented(&views::buckets(&[store], TableShape::plain(now)).render(None)));
    Ok(text)
}
