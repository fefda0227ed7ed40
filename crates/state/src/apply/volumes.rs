//! Writes and deletes Volumes, and records their grants. A grant is given only while no running placement and no transfer holds the Volume.

use model::id::{ObjectId, Timestamp};

use super::{
    ledger::SERIAL_TIME_MAX,
    objects::{refuse_long_metadata, refuse_version_conflict},
};
use crate::{
    applied::{Applied, PutOutcome},
    command::{DeleteObject, PutVolume, TransferAction, UserCommand, VolumeStep},
    event::EventKind,
    limits::truncated,
    record::{BucketRecord, QueueRecord, StoreRecord, Transfer, VolumeRecord},
    refused::Refused,
    state::State,
};

impl State {
    pub(super) fn put_volume(&mut self, user: &UserCommand, put: &PutVolume) -> Result<Applied, Refused> {
        let object = format!("Volume `{}`", put.id);
        let known = self.volumes.get(&put.id);
        refuse_version_conflict(&object, put.expected_version, known.map(|known| known.version))?;
        refuse_long_metadata(&object, &put.metadata)?;
        let provider = self.provider_record(&object, &put.id, put.provider.as_ref(), known.and_then(|known| known.provider.as_ref()))?;
        let others = self.volumes().filter(|volume| volume.id != put.id).map(VolumeRecord::booked);
        let others = others.chain(self.stores().flat_map(StoreRecord::booked)).chain(self.queues().flat_map(QueueRecord::booked));
        self.refuse_overbooking(&object, std::iter::once(if provider.is_some() { 0 } else { put.max_bytes }), others)?;
        let kept = known.filter(|known| known.provider.is_some() == provider.is_some());
        let outcome = match known {
            Some(known) if (known.max_bytes, &known.metadata, &known.provider) == (put.max_bytes, &put.metadata, &provider) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(known) => {
                if kept.is_none() {
                    self.refuse_attached(known, "move")?;
                } else if put.max_bytes < known.max_bytes {
                    self.refuse_attached(known, "shrink")?;
                }
                PutOutcome::Changed
            }
            None => PutOutcome::Created,
        };
        let serial = self.next_part_serial(user.at);
        let record = VolumeRecord {
            id: put.id.clone(),
            metadata: put.metadata.clone(),
            max_bytes: put.max_bytes,
            provider,
            bucket: kept.map_or(BucketRecord::new_id(serial, 0), |kept| kept.bucket),
            bucket_since: kept.map_or(self.index, |kept| kept.bucket_since),
            is_initialized: kept.is_some_and(|kept| kept.is_initialized),
            last_grant: known.map_or(0, |known| known.last_grant),
            placement: kept.and_then(|kept| kept.placement),
            transfer: known.and_then(|known| known.transfer.clone()),
            created_at: known.map_or(user.at, |known| known.created_at),
            changed_at: user.at,
            version: self.index,
        };
        self.volumes.insert(record);
        self.use_part_serial(serial);
        self.record_event(user.at, EventKind::VolumeChanged, None, put.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    pub(super) fn delete_volume(&mut self, user: &UserCommand, delete: &DeleteObject) -> Result<Applied, Refused> {
        let object = format!("Volume `{}`", delete.id);
        let known = self.volumes.get(&delete.id).ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        refuse_version_conflict(&object, delete.expected_version, Some(known.version))?;
        if known.metadata.protected {
            return Err(Refused::ObjectProtected { object });
        }
        self.refuse_attached(known, "delete")?;
        self.volumes.remove(&delete.id);
        self.record_event(user.at, EventKind::VolumeDeleted, None, delete.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    pub(super) fn refuse_attached(&self, volume: &VolumeRecord, action: &'static str) -> Result<(), Refused> {
        if !self.is_attached(volume) {
            return Ok(());
        }
        let holder = self.volume_holder(volume).map(|placement| placement.instance.component.clone());
        Err(Refused::VolumeAttached { volume: volume.id.clone(), action, holder })
    }

    pub(super) fn transfer_volume(&mut self, user: &UserCommand, id: &ObjectId, action: TransferAction) -> Result<Applied, Refused> {
        let mut volume = self.volumes.get(id).cloned().ok_or_else(|| Refused::UnknownObject { object: format!("Volume `{id}`") })?;
        let by = truncated(&user.by);
        let transfer = match (action, volume.transfer.take()) {
            (TransferAction::Borrow, Some(other)) => return Err(Refused::VolumeBorrowed { volume: id.clone(), by: other.by }),
            (TransferAction::Borrow, None) => {
                volume.transfer = Some(Transfer { id: self.index, by, renewed_at: user.at, grant: None });
                self.index
            }
            (TransferAction::Renew { transfer }, Some(open)) if open.id == transfer => {
                volume.transfer = Some(Transfer { renewed_at: user.at, ..open });
                transfer
            }
            (TransferAction::Return { transfer, is_initialized }, Some(open)) if open.id == transfer => {
                if is_initialized && open.grant.is_none() {
                    return Err(Refused::Invalid { what: format!("returning the Volume `{id}`"), rule: "an import needs the grant" });
                }
                volume.is_initialized |= is_initialized;
                self.record_event(user.at, EventKind::VolumeReturned, None, id.to_string(), format!("by {by}"));
                transfer
            }
            _ => return Err(Refused::TransferEnded { volume: id.clone() }),
        };
        self.volumes.insert(volume);
        Ok(Applied::TransferChanged { transfer })
    }

    /// Returns false if `step` is stale.
    pub(super) fn advance_volume(&mut self, at: Timestamp, id: &ObjectId, step: VolumeStep) -> bool {
        let Some(mut volume) = self.volumes.get(id).cloned() else { return false };
        let (is_free, last) = (!self.is_attached(&volume), volume.last_grant);
        // A state that was restored from a snapshot lacks the latest grants, but its clock is ahead of them.
        let number = at.0.min(SERIAL_TIME_MAX).max(last + 1);
        match (step, &mut volume.transfer) {
            (VolumeStep::Grant { placement, after }, _) if is_free && after == last => {
                let Some(mut granted) = self.placement(placement).filter(|one| one.should_run() && one.grant.is_none()).cloned() else {
                    return false;
                };
                (granted.grant, volume.last_grant, volume.placement) = (Some(number), number, Some(placement));
                let (app, node) = (granted.instance.component.app.clone(), self.node(granted.node).map_or("", |node| node.name.as_str()));
                let message = format!("to {} of {} on {node}", granted.instance, granted.revision);
                self.placements.insert(granted);
                self.update_app(&app, |_| {});
                self.record_event(at, EventKind::VolumeGranted, Some(&app), id.to_string(), message);
            }
            (VolumeStep::GrantTransfer { transfer, after }, Some(open)) if is_free && after == last && open.id == transfer => {
                (open.grant, volume.last_grant, volume.placement) = (Some(number), number, None);
                self.record_event(at, EventKind::VolumeGranted, None, id.to_string(), format!("to a transfer by {}", open.by));
            }
            (VolumeStep::ExpireTransfer { transfer, renewed_at }, Some(open)) if (open.id, open.renewed_at) == (transfer, renewed_at) => {
                let message = format!("the transfer by {} was not renewed in time", open.by);
                volume.transfer = None;
                self.record_event(at, EventKind::VolumeReturned, None, id.to_string(), message);
            }
            _ => return false,
        }
        self.volumes.insert(volume);
        true
    }

    /// Records the Volume of a placement that has become ready as initialized.
    pub(super) fn follow_ready_holder(&mut self, placement: model::id::PlacementId) {
        let volume = self.volumes().find(|volume| volume.placement == Some(placement) && !volume.is_initialized).cloned();
        if let Some(volume) = volume {
            self.volumes.insert(VolumeRecord { is_initialized: true, ..volume });
        }
    }
}
