//! Tables of stores and of their keys.

use api::v1::{KeyView, ProviderView, StorageStatus, StoreView};
use model::{
    Code,
    id::{AppId, Timestamp},
    quantity::Bytes,
};

use super::{
    age::{age, span},
    sanitize::sanitize_line,
    table::Table,
    views::TableShape,
};

/// One row per store.
pub fn stores(stores: &[StoreView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "status", "buckets", "keys", "size", "age"], &["leader", "voters"]);
    for store in stores {
        let names: Vec<&str> = store.buckets.iter().map(|bucket| bucket.name.as_str()).collect();
        let usual = [
            store.name.to_string(),
            status(store.storage.as_ref(), store.provider.as_ref()),
            names.join(","),
            count(store.buckets.iter().map(|bucket| bucket.keys).sum()),
            size(store.buckets.iter().map(|bucket| bucket.bytes).sum(), Bytes(store.buckets.iter().map(|bucket| bucket.max_bytes.0).sum())),
            age(store.created_at.0, shape.now),
        ];
        shape.row(&mut table, Some(&id(store)), usual, servers(store.storage.as_ref()));
    }
    table
}

/// One row per bucket.
pub fn buckets(stores: &[StoreView], shape: TableShape) -> Table {
    let mut table = shape.table(&["bucket", "status", "keys", "size", "ttl"], &["leader", "voters"]);
    for (store, bucket) in stores.iter().flat_map(|store| store.buckets.iter().map(move |bucket| (store, bucket))) {
        let ttl = bucket.ttl.map_or_else(|| "-".to_owned(), |ttl| ttl.to_string());
        let usual = [
            format!("{}/{}", store.name, bucket.name),
            status(store.storage.as_ref(), store.provider.as_ref()),
            count(bucket.keys),
            size(bucket.bytes, bucket.max_bytes),
            ttl,
        ];
        shape.row(&mut table, Some(&id(store)), usual, servers(store.storage.as_ref()));
    }
    table
}

pub fn keys(keys: &[KeyView], now: Timestamp) -> Table {
    let mut table = Table::new(["key", "size", "version", "expires"]);
    for key in keys {
        let left = key.expires_at_ms.map(|at| std::time::Duration::from_millis(Timestamp(at).millis_since(now)));
        let expires = left.map_or_else(|| "-".to_owned(), |left| format!("in {}", span(left)));
        table.row([sanitize_line(&key.key), count(key.size), key.version.to_string(), expires]);
    }
    table
}

pub(super) fn status(storage: Option<&StorageStatus>, provider: Option<&ProviderView>) -> String {
    let status = match provider.map(|provider| &provider.error) {
        Some(Some(error)) if error.code == Code::E0442 => "not adopted",
        Some(Some(_)) => "no database",
        None if storage.is_none() => "no majority",
        Some(None) | None => "ready",
    };
    status.to_owned()
}

fn id(store: &StoreView) -> AppId {
    AppId { namespace: store.namespace.clone(), name: store.name.clone() }
}

/// The servers or the database that hold the data, in a sentence.
pub fn copies(storage: Option<&StorageStatus>, provider: Option<&ProviderView>) -> String {
    if let Some(ProviderView { url, error, .. }) = provider {
        let error = error.as_ref().map(|error| format!("; {}: {}", error.code, error.message));
        return sanitize_line(&format!("none on the servers; the data is in {url}{}", error.unwrap_or_default()));
    }
    let Some(storage) = storage else { return "no majority of the servers answers; `shoal member list` shows them".to_owned() };
    let role = |name: &String| if storage.leader.as_ref() == Some(name) { format!("{name} (leader)") } else { name.clone() };
    let learners = storage.learners.iter().map(|name| format!("{name} (no vote)"));
    sanitize_line(&storage.voters.iter().map(role).chain(learners).collect::<Vec<_>>().join(", "))
}

pub(super) fn servers(storage: Option<&StorageStatus>) -> [String; 2] {
    [storage.and_then(|storage| storage.leader.clone()), storage.map(|storage| storage.voters.join(","))]
        .map(|names| names.map_or_else(|| "-".to_owned(), |names| sanitize_line(&names)))
}

pub(super) fn count(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

/// `3Ki of 64Mi`, rounded up.
pub(super) fn size(bytes: Option<u64>, max: Bytes) -> String {
    let rounded = |bytes: u64| Bytes(bytes.next_multiple_of(if bytes < 10 << 20 { 1 << 10 } else { 1 << 20 })).to_string();
    format!("{} of {max}", bytes.map_or_else(|| "-".to_owned(), rounded))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_usage_only_while_a_majority_answers() {
        let time = "2026-01-01T00:00:00Z";
        let store = |name: &str, bucket, storage| json!({"namespace": "default", "name": name, "buckets": [bucket], "storage": storage, "version": 3, "createdAt": time, "changedAt": time});
        let ready = store(
            "fleet",
            json!({"name": "positions", "ttl": 60_000, "maxBytes": 1 << 26, "keys": 2, "bytes": 1_500}),
            json!({"leader": "a", "voters": ["a"], "learners": []}),
        );
        let all: Vec<StoreView> =
            serde_json::from_value(json!([ready, store("shop", json!({"name": "carts", "maxBytes": 4_096}), json!(null))])).unwrap();
        expect![[r#"
            BUCKET            STATUS        KEYS   SIZE          TTL
            fleet/positions   ready         2      2Ki of 64Mi   1m
            shop/carts        no majority   -      - of 4Ki      -"#]]
        .assert_eq(&buckets(&all, TableShape::plain(Timestamp(0))).render(None));
    }
}
