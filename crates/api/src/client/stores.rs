//! Calls about Stores and their keys.

use bytes::Bytes;
use http::Method;
use model::{
    id::{Name, ObjectId},
    quantity::Millis,
    store::BucketId,
};

use super::{
    error::ClientError,
    public_api::{Client, in_namespace},
    query,
};
use crate::{
    limits::JSON_BYTES_MAX,
    v1::{
        AdoptAnswer, AdoptQuery, DeleteStoreQuery, DiscardQuery, KeyList, KeyQuery, List, StoreView, StoredData, UnknownData, WriteAnswer,
    },
};

impl Client {
    /// All Stores, or those of one namespace.
    pub async fn stores(&self, namespace: Option<&Name>) -> Result<List<StoreView>, ClientError> {
        self.get(&in_namespace("/v1/stores", namespace)).await
    }

    /// One Store.
    pub async fn store(&self, id: &ObjectId) -> Result<StoreView, ClientError> {
        self.get(&store_path(id)).await
    }

    /// Deletes a Store.
    pub async fn delete_store(&self, id: &ObjectId, how: &DeleteStoreQuery) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &query::append(&store_path(id), how), None).await
    }

    /// The stored data that nothing declares.
    pub async fn unknown_data(&self) -> Result<UnknownData, ClientError> {
        self.get("/v1/cluster/unknown-data").await
    }

    /// Deletes some of that.
    pub async fn discard_data(&self, which: &DiscardQuery) -> Result<StoredData, ClientError> {
        self.call(Method::DELETE, &query::append("/v1/cluster/unknown-data", which), None).await
    }

    /// What [`Self::adopt`] would take.
    pub async fn plan_adoption(&self, which: &AdoptQuery) -> Result<AdoptAnswer, ClientError> {
        self.get(&query::append("/v1/cluster/adopt", which)).await
    }

    /// Takes over stored data.
    pub async fn adopt(&self, which: &AdoptQuery) -> Result<AdoptAnswer, ClientError> {
        self.call(Method::POST, &query::append("/v1/cluster/adopt", which), None).await
    }

    /// A page of the keys of a bucket, or of its changes.
    pub async fn keys(&self, bucket: &BucketId, question: &KeyQuery) -> Result<KeyList, ClientError> {
        self.get(&query::append(&keys_path(bucket), question)).await
    }

    /// The value of a key; E0402 if there is none.
    pub async fn get_key(&self, bucket: &BucketId, key: &str) -> Result<Bytes, ClientError> {
        self.call_for_bytes(Method::GET, &key_path(bucket, key), None).await
    }

    /// Sets a key.
    pub async fn set_key(&self, bucket: &BucketId, key: &str, value: Vec<u8>, ttl: Option<Millis>) -> Result<(), ClientError> {
        let query = ttl.map(|ttl| format!("?ttl={ttl}")).unwrap_or_default();
        self.call_for_bytes(Method::PUT, &format!("{}{query}", key_path(bucket, key)), Some(value)).await.map(drop)
    }

    /// Deletes a key; E0402 if there is none.
    pub async fn delete_key(&self, bucket: &BucketId, key: &str) -> Result<(), ClientError> {
        self.call_for_bytes(Method::DELETE, &key_path(bucket, key), None).await.map(drop)
    }

    /// Deletes all keys of a bucket, and returns how many there were.
    pub async fn clear_bucket(&self, bucket: &BucketId) -> Result<u64, ClientError> {
        #[derive(serde::Deserialize)]
        struct Cleared {
            deleted: u64,
        }
        self.call(Method::DELETE, &format!("{}?all=true", keys_path(bucket)), None).await.map(|Cleared { deleted }| deleted)
    }

    pub(super) async fn call_for_bytes(&self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<Bytes, ClientError> {
        let (server, answer) = self.servers.exchange(method, path, body, JSON_BYTES_MAX).await?;
        if answer.status.is_success() { Ok(answer.bytes) } else { Err(ClientError::refused(&server, answer.status, &answer.bytes)) }
    }
}

fn store_path(id: &ObjectId) -> String {
    format!("/v1/namespaces/{}/stores/{}", id.namespace, id.name)
}

fn keys_path(bucket: &BucketId) -> String {
    format!("{}/buckets/{}/keys", store_path(&bucket.store), bucket.bucket)
}

fn key_path(bucket: &BucketId, key: &str) -> String {
    format!("{}/{}", keys_path(bucket), query::escape(key))
}
