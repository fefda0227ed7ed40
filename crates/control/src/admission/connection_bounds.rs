//! How many TCP connections the manifest of an app allows, so that `plan` can show what its database must accept.

use api::v1::ConnectionBound;
use model::{
    app::{App, Component, ReuseMode},
    limits::{COMPONENT_CONNECTIONS_MAX, SANDBOX_SOCKETS_MAX},
    scale::Scale,
};

/// `app` must have its effective scale, which may come from a default or from `shoal scale`.
pub(super) fn of_app(app: &App) -> Vec<ConnectionBound> {
    let mut bounds = Vec::new();
    for (name, component) in app.spec.components.iter().filter(|(_, component)| component.egress.allows_tcp()) {
        let fixed_instances = match (&app.spec.job, &component.scale) {
            (Some(job), _) => Some(job.parallelism.min(job.completions)),
            (None, Scale::Fixed { instances }) => Some(*instances),
            (None, Scale::Auto(scale)) => Some(scale.max),
            (None, Scale::PerNode | Scale::Unset) => None,
        };
        let instances = fixed_instances.unwrap_or(1);
        let sandboxes = if app.spec.job.is_some() { Some(1) } else { sandboxes_per_instance(component) };
        // In the worst case every instance is on a different node.
        let connections = sandboxes.unwrap_or(u32::MAX).saturating_mul(SANDBOX_SOCKETS_MAX).min(COMPONENT_CONNECTIONS_MAX);
        let total = |per_instance: u32| u64::from(instances) * u64::from(per_instance);
        bounds.push(ConnectionBound {
            component: name.clone(),
            per_node: fixed_instances.is_none(),
            instances,
            sandboxes: sandboxes.map(total),
            connections: total(connections),
        });
    }
    bounds
}

/// `maxInFlight` alone is no limit: a fresh sandbox may run on after its response, and a failed message gets an additional sandbox.
/// Without a `mode`, sandboxes may be fresh.
fn sandboxes_per_instance(component: &Component) -> Option<u32> {
    let reuse = component.reuse.as_ref().filter(|reuse| matches!(reuse.mode, Some(ReuseMode::Serial | ReuseMode::Concurrent)))?;
    Some(reuse.sandboxes?.min(component.resources.max_in_flight))
}
