//! Calls about Volumes.

use http::Method;
use model::id::{Index, Name, ObjectId};

use super::{
    error::ClientError,
    public_api::{Client, in_namespace},
    query,
};
use crate::v1::{DeleteStoreQuery, List, RenewVolumeRequest, ReturnVolumeRequest, TransferView, VolumeView, WriteAnswer};

impl Client {
    /// All Volumes, or the Volumes of one namespace.
    pub async fn volumes(&self, namespace: Option<&Name>) -> Result<List<VolumeView>, ClientError> {
        self.get(&in_namespace("/v1/volumes", namespace)).await
    }

    /// One Volume.
    pub async fn volume(&self, id: &ObjectId) -> Result<VolumeView, ClientError> {
        self.get(&volume_path(id)).await
    }

    /// Deletes a Volume with its data.
    pub async fn delete_volume(&self, id: &ObjectId, how: &DeleteStoreQuery) -> Result<WriteAnswer, ClientError> {
        self.call(Method::DELETE, &query::append(&volume_path(id), how), None).await
    }

    /// Starts a transfer, which stops the component that uses the Volume. E0446 while another transfer has it.
    pub async fn borrow_volume(&self, id: &ObjectId) -> Result<TransferView, ClientError> {
        self.call(Method::POST, &format!("{}/borrow", volume_path(id)), None).await
    }

    /// Extends the lease of a transfer, and asks for its grant again. E0444 if the transfer has ended.
    pub async fn renew_volume(&self, id: &ObjectId, transfer: Index) -> Result<TransferView, ClientError> {
        self.post(&format!("{}/renew", volume_path(id)), &RenewVolumeRequest { transfer }).await
    }

    /// Ends a transfer. E0444 if it has already ended.
    pub async fn return_volume(&self, id: &ObjectId, request: &ReturnVolumeRequest) -> Result<WriteAnswer, ClientError> {
        self.post(&format!("{}/return", volume_path(id)), request).await
    }
}

fn volume_path(id: &ObjectId) -> String {
    format!("/v1/namespaces/{}/volumes/{}", id.namespace, id.name)
}
