//! What the exporters of spans and logs share: their settings, and requests to a collector.

pub(crate) mod client;
pub(crate) mod common;
pub(crate) mod protobuf;
pub(crate) mod settings;

use model::id::ComponentId;

/// The resource attributes that logs and spans share, so that a backend finds the logs of a trace's service.
pub(crate) fn service_attributes<'a>(component: Option<&'a ComponentId>, node: &'a str) -> impl Iterator<Item = (&'static str, &'a str)> {
    let of_component = component.into_iter().flat_map(|ComponentId { app, component }| {
        let namespace = app.namespace.as_str();
        [
            ("service.namespace", namespace),
            ("shoal.namespace", namespace),
            ("shoal.app", app.name.as_str()),
            ("shoal.component", component.as_str()),
        ]
    });
    [("service.name", component.map_or("shoal", |id| id.app.name.as_str())), ("host.name", node)].into_iter().chain(of_component)
}
