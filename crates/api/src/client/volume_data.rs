//! The hidden bucket of a Volume through the API. The crate `volume` turns it into files.

use std::time::Duration;

use http::Method;
use model::id::{Index, ObjectId};
use serde::de::DeserializeOwned;
use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture,
    command::{Write, Written},
    wire,
};

use super::{error::ClientError, public_api::Client, query};
use crate::v1::{VolumeReadQuery, VolumeWriteQuery};

/// The bucket of one Volume. Its lists never wait for changes.
pub struct VolumeData {
    client: Client,
    path: String,
    transfer: Option<Index>,
}

impl Client {
    /// The bucket of the Volume `id`. Writes need a `transfer` that has its grant.
    pub fn volume_data(&self, id: ObjectId, transfer: Option<Index>) -> VolumeData {
        VolumeData { client: self.clone(), path: format!("/v1/namespaces/{}/volumes/{}/data", id.namespace, id.name), transfer }
    }
}

impl VolumeData {
    /// Fails if the caller may not read the Volume.
    pub async fn check_access(&self) -> Result<(), ClientError> {
        let path = query::append(&self.path, &VolumeReadQuery { limit: Some(1), ..VolumeReadQuery::default() });
        self.client.call_for_bytes(Method::GET, &path, None).await.map(drop)
    }

    /// `failed` describes a call without a valid response.
    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: String,
        body: Option<Vec<u8>>,
        failed: fn(String) -> StoreError,
    ) -> Result<T, StoreError> {
        let response = self.client.call_for_bytes(method, &path, body).await.map_err(|error| failed(error.to_string()))?;
        wire::decode::<Result<T, StoreError>>(&response).map_err(failed)?
    }
}

impl KeyValue for VolumeData {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(async move {
            let query = ListQuery { prefix: key.clone(), limit: Some(1), with_values: true, ..ListQuery::default() };
            let item = self.list(query, Duration::ZERO).await?.items.into_iter().find(|item| item.key == key);
            Ok(item.map(|item| Entry { value: item.value.unwrap_or_default(), version: item.version, expires_at: item.expires_at }))
        })
    }

    fn list(&self, ListQuery { prefix, cursor, since, limit, with_values }: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        let path = query::append(&self.path, &VolumeReadQuery { prefix, cursor, since, limit, values: with_values });
        Box::pin(self.call(Method::GET, path, None, StoreError::Unavailable))
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(async move {
            let transfer = self.transfer.ok_or_else(|| StoreError::Denied("the Volume is not borrowed".to_owned()))?;
            let path = query::append(&self.path, &VolumeWriteQuery { transfer });
            self.call(Method::PUT, path, Some(wire::encode(&writes).into()), StoreError::InDoubt).await
        })
    }
}
