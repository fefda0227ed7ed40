//! The table of volumes.

use api::v1::{HolderOfVolume, VolumeView};
use model::id::AppId;

use super::{
    age::age,
    sanitize::sanitize_line,
    stores::{servers, size, status},
    table::Table,
    views::TableShape,
};

/// One row per volume.
pub fn volumes(volumes: &[VolumeView], shape: TableShape) -> Table {
    let mut table = shape.table(&["name", "status", "size", "holder", "age"], &["leader", "voters"]);
    for volume in volumes {
        let usual = [volume.name.to_string(), volume_status(volume), usage(volume), holder(volume), age(volume.created_at.0, shape.now)];
        let id = AppId { namespace: volume.namespace.clone(), name: volume.name.clone() };
        shape.row(&mut table, Some(&id), usual, servers(volume.storage.as_ref()));
    }
    table
}

/// Even a Volume without files has bytes once it is initialized.
fn volume_status(volume: &VolumeView) -> String {
    let status = status(volume.storage.as_ref(), volume.provider.as_ref());
    if status == "ready" && volume.initialized && volume.bytes == Some(0) { "missing".to_owned() } else { status }
}

/// Like `3Ki of 64Mi`.
pub fn usage(volume: &VolumeView) -> String {
    size(volume.bytes, volume.max_bytes)
}

pub fn holder(volume: &VolumeView) -> String {
    sanitize_line(&match &volume.holder {
        Some(HolderOfVolume::Instance { instance, node }) => format!("{instance} on {node}"),
        Some(HolderOfVolume::Transfer { by }) => format!("a transfer by {by}"),
        Some(HolderOfVolume::Unknown) => "unknown".to_owned(),
        None => "-".to_owned(),
    })
}
