//! The app of these tests.

use serde_json::{Map, Value, json};

/// A name and its fields.
pub type Component = (&'static str, Value);

pub fn upstream(name: &'static str, addresses: &[&String]) -> Component {
    let targets: Vec<_> = addresses.iter().map(|address| format!("http://{address}")).collect();
    (name, json!({"upstream": {"targets": targets}}))
}

/// The app `shop`. Each component has the host `NAME.localhost`, unless it has routes.
pub fn app(components: &[Component]) -> String {
    let with_route = |(name, mut fields): Component| {
        fields.as_object_mut().unwrap().entry("routes").or_insert(json!([{"host": format!("{name}.localhost")}]));
        (name.to_owned(), fields)
    };
    let components: Map<_, _> = components.iter().cloned().map(with_route).collect();
    json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": "shop"}, "spec": {"components": components}}).to_string()
}

/// Requests to the second node of a cluster then take a hop.
pub fn on_first_node((name, mut fields): Component) -> Component {
    fields["placement"] = json!({"nodeSelector": {"node": "node-a"}});
    (name, fields)
}
