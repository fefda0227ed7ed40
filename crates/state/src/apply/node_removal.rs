//! Removal of nodes with their placements. Only on request: a silent node stays.

use model::id::{InstanceId, Timestamp};

use crate::{
    applied::Applied,
    command::{RemoveNode, UserCommand},
    event::EventKind,
    limits::truncated,
    record::{AppRecord, NodeRecord, Rollout},
    refused::Refused,
    state::State,
};

impl State {
    pub(super) fn remove_node(&mut self, user: &UserCommand, remove: &RemoveNode) -> Result<Applied, Refused> {
        let Some(node) = self.node(remove.node).cloned() else { return Err(Refused::UnknownNode { node: remove.node.to_string() }) };
        if node.is_server() && self.indexes.servers.size() == 1 {
            return Err(Refused::LastServer { name: node.name });
        }
        let why = if remove.lost { "is lost" } else { "was removed" };
        let placements = self.forget_node(user.at, &node, why);
        self.record_event(user.at, EventKind::NodeRemoved, None, node.name.clone(), format!("{why}, by {}", truncated(&user.by)));
        self.raise_schema(user.at);
        Ok(Applied::NodeRemoved { node: node.id, placements })
    }

    /// Removes `node` with its placements and returns their number.
    pub(super) fn forget_node(&mut self, at: Timestamp, node: &NodeRecord, why: &str) -> u32 {
        let placements: Vec<_> = self.placements_on(node.id).cloned().collect();
        let count = u32::try_from(placements.len()).unwrap_or(u32::MAX);
        for placement in &placements {
            self.remove_placement(at, placement, EventKind::InstanceLost, format!("{} {why}", node.name));
        }
        self.indexes.remove_node(node);
        self.nodes.remove(&node.id);
        // An even number of voters lasts only while the demoted server stays. Its replacement gets its vote.
        if node.is_server() {
            self.chosen_voters = self.chosen_voters.map(|count| count | 1);
        }
        self.reported_hashes.remove_where(|_, reporter| reporter == node.id);
        self.clear_pending_of_worker(node.ordinal);
        let rolling: Vec<_> = self.apps.values().filter(|app| app.rollout == Rollout::Progressing).map(|app| app.id.clone()).collect();
        rolling.iter().for_each(|app| self.complete_rollout_if_ready(at, app));
        count
    }

    /// Clears the pending instances of a removed worker, which may complete a rollout. Components with a scale have
    /// ordinals independent of workers.
    fn clear_pending_of_worker(&mut self, ordinal: u32) {
        let of_worker = |record: &AppRecord, instance: &InstanceId| {
            instance.ordinal == ordinal && record.scaled_replicas(instance.component.component.as_str()).is_none()
        };
        let affected = self.apps.values().filter(|app| app.pending.keys().any(|instance| of_worker(app, instance)));
        let affected: Vec<_> = affected.map(|app| app.id.clone()).collect();
        for app in affected {
            self.update_app(&app, |record| {
                let mut pending = std::mem::take(&mut record.pending);
                pending.retain(|instance, _| !of_worker(record, instance));
                record.pending = pending;
            });
        }
    }
}
