//! The components in the endpoint stream of a worker without ingress. Every worker receives the same nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::endpoints::{ComponentEndpoints, EndpointUpdate, TableHalf};
use model::id::{AppId, NodeId};

use crate::views::endpoints::{EndpointTable, add_difference};

/// The entries of the table that the worker has; `None` before the first line.
#[derive(Debug, Default)]
pub struct SentEndpoints(Option<BTreeMap<AppId, Arc<[ComponentEndpoints]>>>);

impl SentEndpoints {
    /// What the worker of `node` lacks. The first line replaces all its components. It must follow the nodes of `table`, because its
    /// checksum covers them.
    pub fn next_update(&mut self, table: &EndpointTable, node: NodeId) -> Option<EndpointUpdate> {
        let linked = table.listeners.links.of(node);
        let wanted: BTreeSet<&AppId> = table.state.placements_on(node).map(|one| &one.instance.component.app).chain(&linked).collect();
        let now: BTreeMap<&AppId, _> = wanted.into_iter().filter_map(|app| Some((app, table.apps.get(app)?))).collect();
        let (is_first, sent) = (self.0.is_none(), self.0.get_or_insert_default());
        let mut update = EndpointUpdate { index: table.index(), ..EndpointUpdate::default() };
        for (_, before) in sent.extract_if(.., |app, _| !now.contains_key(app)) {
            add_difference(&before, &[], &mut update);
        }
        for (app, endpoints) in now {
            if sent.get(app).is_none_or(|before| !Arc::ptr_eq(before, endpoints)) {
                add_difference(&sent.insert(app.clone(), endpoints.clone()).unwrap_or_default(), endpoints, &mut update);
            }
        }
        if is_first {
            let mut checksum = table.nodes_checksum;
            update.components.iter().for_each(|component| checksum.add(component));
            return Some(EndpointUpdate { replaces: Some(TableHalf::Components), checksum: Some(checksum), ..update });
        }
        (!update.components.is_empty() || !update.removed_components.is_empty()).then_some(update)
    }
}
