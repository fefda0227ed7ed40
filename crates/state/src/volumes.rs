//! Read access to Volumes, their holders and their users.

use model::id::{ComponentId, Name, ObjectId};

use crate::{
    indexes::AppFeature,
    record::{AppRecord, Placement, VolumeRecord},
    state::State,
};

impl State {
    /// Ordered by namespace and name.
    pub fn volumes(&self) -> impl Iterator<Item = &VolumeRecord> {
        self.volumes.values()
    }

    pub fn volume(&self, id: &ObjectId) -> Option<&VolumeRecord> {
        self.volumes.get(id)
    }

    pub fn volume_in(&self, namespace: &Name, name: &Name) -> Option<&VolumeRecord> {
        self.volume(&ObjectId { namespace: namespace.clone(), name: name.clone() })
    }

    /// The placement with the newest grant of `volume`. It may be stopping.
    pub fn volume_holder(&self, volume: &VolumeRecord) -> Option<&Placement> {
        self.placement(volume.placement?)
    }

    /// Whether a running placement or a transfer holds `volume`.
    pub fn is_attached(&self, volume: &VolumeRecord) -> bool {
        self.volume_holder(volume).is_some_and(Placement::should_run) || volume.granted_transfer().is_some()
    }

    /// The Volume that the component of `placement` mounts. Reads the manifest, so `apply` must not call it.
    pub fn volume_of(&self, placement: &Placement) -> Option<&VolumeRecord> {
        let ComponentId { app, component } = &placement.instance.component;
        self.volume_in(&app.namespace, self.revision(app, placement.revision)?.frozen.volume(component)?)
    }

    /// The Apps and Jobs with a reachable revision that mounts the Volume `id`, each with its component in the newest such revision. Reads
    /// the manifests, so `apply` must not call it.
    pub fn volume_users<'a>(&'a self, id: &'a ObjectId) -> impl Iterator<Item = (&'a AppRecord, &'a Name)> {
        let apps = self.apps_with(AppFeature::Volume).filter(move |app| app.id.namespace == id.namespace && !app.is_deleting);
        apps.filter_map(move |app| {
            let revisions = app.reachable_revisions().filter_map(|number| self.revision(&app.id, number));
            let (component, _) = revisions.flat_map(|revision| revision.frozen.volumes()).find(|(_, volume)| **volume == id.name)?;
            Some((app, component))
        })
    }

    /// A Volume has one holder, which has its newest grant.
    pub(crate) fn check_volumes(&self) -> Result<(), String> {
        for volume in self.volumes() {
            let placement = self.volume_holder(volume).map(|placement| placement.grant);
            let grants: Vec<_> = placement.into_iter().chain(volume.granted_transfer().map(|transfer| transfer.grant)).collect();
            if !grants.is_empty() && grants != [Some(volume.last_grant)] {
                return Err(format!("the Volume {} has the last grant {}, and holders with {grants:?}", volume.id, volume.last_grant));
            }
        }
        let mut granted = self.placements().filter(|placement| placement.should_run() && placement.grant.is_some());
        let replaced = granted.find(|placement| self.volumes().all(|volume| volume.placement != Some(placement.id)));
        replaced.map_or(Ok(()), |placement| Err(format!("{} runs with a grant that is not the newest of a Volume", placement.id)))
    }
}
