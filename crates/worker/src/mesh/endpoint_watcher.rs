//! Follows the endpoint table of the control plane. Owns its copy on disk, and passes changes to the gateway and the
//! mesh client. Without a control plane the last table stays in use.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use api::endpoints::{ENDPOINTS_PATH, EndpointUpdate, resume_path};
use model::{backoff::Backoff, problem::chain};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    assignment::{
        endpoints::{EndpointTable, Endpoints, StaleTable},
        journal::Journal,
        state::AssignmentState,
    },
    control_plane::{ControlPlaneClient, ControlPlaneError},
    limits::{ENDPOINTS_SAVE_EVERY, retry_backoff},
    mesh::{client::MeshClient, region_probes::FarRegions},
    worker_identity::WorkerIdentity,
};

/// The name of the stream in errors.
const STREAM: &str = "the endpoint stream";

/// Applies the endpoint stream to the gateway, the mesh client and the list of nodes.
pub struct EndpointWatcher {
    /// This worker, and the nodes that it accepts.
    pub identity: WorkerIdentity,
    pub gateway: gateway::Handle,
    pub mesh_client: MeshClient,
    /// The table in use, for other tasks.
    pub endpoints: watch::Sender<Endpoints>,
    pub far_regions: watch::Sender<FarRegions>,
}

impl EndpointWatcher {
    /// Loads the table that an earlier worker saved in `path`.
    pub fn load(&self, path: &Path) {
        match EndpointTable::load(path) {
            Ok(Some(saved)) => {
                // No table is in use yet, so this one cannot be stale.
                let _ = self.apply(saved);
            }
            Ok(None) => {}
            Err(error) => tracing::error!(error = %chain(&error), "the last endpoint table cannot be used; waiting for the control plane"),
        }
    }

    /// Follows the endpoint stream until the worker ends.
    pub async fn follow(self, control: ControlPlaneClient) {
        let mut backoff = retry_backoff();
        let mut resumes = true;
        loop {
            let ended = self.follow_once(&control, resumes, &mut backoff).await;
            resumes = !matches!(ended, Err(StreamError::Differs));
            let wait = match ended {
                Err(StreamError::Differs) => {
                    tracing::debug!("this server has different node reports than the previous server; asking for the whole endpoint table");
                    continue;
                }
                Ok(()) => backoff.next_delay(),
                Err(StreamError::Control(error)) => {
                    tracing::debug!(error = %chain(&error), "the endpoint stream ended; using the last table");
                    backoff.next_delay()
                }
                Err(StreamError::Stale(error)) => {
                    tracing::info!(reason = %error, "the server is behind; keeping the current endpoint table");
                    backoff.next_delay()
                }
            };
            sleep(wait).await;
        }
    }

    /// Reads one stream, and switches to another server when it broke or is stale.
    async fn follow_once(&self, control: &ControlPlaneClient, resumes: bool, backoff: &mut Backoff) -> Result<(), StreamError> {
        let path = match &*self.endpoints.borrow() {
            Endpoints::Known(table) if resumes => resume_path(table.index()),
            _ => ENDPOINTS_PATH.to_owned(),
        };
        let (mut lines, server) = control.open_stream(STREAM, &path).await?;
        let mut take = async || {
            while let Some(update) = lines.next().await.map_err(|source| ControlPlaneError::Interrupted { what: STREAM.into(), source })? {
                self.apply(update)?;
                backoff.reset();
            }
            Ok(())
        };
        let ended = server.while_followed(take()).await.unwrap_or(Ok(()));
        if !matches!(ended, Ok(()) | Err(StreamError::Differs)) {
            server.try_next_server();
        }
        ended
    }

    fn apply(&self, update: EndpointUpdate) -> Result<(), StreamError> {
        let mut table = match &*self.endpoints.borrow() {
            Endpoints::Known(table) => table.clone(),
            Endpoints::Pending => EndpointTable::default(),
        };
        let checksum = update.checksum;
        let own = self.identity.identity();
        let region_before = table.region_of(own.node).to_owned();
        let mut changes = table.update(update)?;
        if checksum.is_some_and(|checksum| checksum != table.checksum()) {
            return Err(StreamError::Differs);
        }
        if table.region_of(own.node) != region_before {
            changes.components.extend(table.components().cloned());
        }
        if changes.nodes {
            self.far_regions.send_if_modified(|known| {
                let regions = table.far_regions(own.node);
                std::mem::replace(known, regions) != *known
            });
            self.gateway.set_propagation_delay(table.propagation_delay());
            self.identity.set_members(table.members(own.cluster));
            self.mesh_client.set_addresses(table.addresses().filter(|(node, _)| *node != own.node));
        }
        if !changes.components.is_empty() {
            self.gateway.set_remote_endpoints(changes.components.iter().map(|key| table.remote(key, own.node)).collect());
        }
        self.endpoints.send_replace(Endpoints::Known(table));
        Ok(())
    }
}

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error(transparent)]
    Control(#[from] ControlPlaneError),
    #[error(transparent)]
    Stale(#[from] StaleTable),
    #[error("the changes do not fit the table")]
    Differs,
}

/// Writes the newest table to `path`, and the known nodes to their file, once per [`ENDPOINTS_SAVE_EVERY`] at most,
/// unless a partial table gains an app; ends with the sender.
pub async fn persist(
    path: PathBuf,
    mut endpoints: watch::Receiver<Endpoints>,
    assignment: watch::Receiver<Option<AssignmentState>>,
    identity: WorkerIdentity,
) {
    let mut journal = Journal::new(path);
    let mut written = identity.known().current();
    while endpoints.changed().await.is_ok() {
        let Endpoints::Known(table) = endpoints.borrow_and_update().clone() else { continue };
        let known = identity.known().current();
        let changed = (!Arc::ptr_eq(&known, &written)).then(|| identity.clone());
        written = known;
        let saved = table.clone();
        let save = move || {
            changed.inspect(WorkerIdentity::save_members);
            // The next change retries.
            if let Err(error) = journal.save(table) {
                tracing::warn!(error = %chain(&error), "cannot save the endpoint table");
            }
            journal
        };
        let Ok(returned) = tokio::task::spawn_blocking(save).await else { return };
        journal = returned;
        if assignment.borrow().as_ref().is_some_and(|state| !state.cluster().is_partial) {
            sleep(ENDPOINTS_SAVE_EVERY).await;
        } else {
            let _ = timeout(ENDPOINTS_SAVE_EVERY, endpoints.clone().wait_for(|newest| has_new_app(newest, &saved))).await;
        }
    }
}

/// A worker without ingress learns the targets of a link together with the caller, which needs them after a restart.
fn has_new_app(newest: &Endpoints, saved: &EndpointTable) -> bool {
    matches!(newest, Endpoints::Known(table) if table.components().any(|key| !saved.has_app(&key.component.app)))
}
