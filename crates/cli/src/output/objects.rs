//! Objects in the form of their manifests. Pure.

use api::v1::AppView;
use model::app::App;
use serde_json::{Value, json};

/// An app in the form in which it can be applied again, with its status.
pub fn app_object(app: &AppView) -> Value {
    let spec = app.spec_with_scale();
    let canonical = json!({"metadata": app.metadata, "spec": spec});
    // A newer server may send unknown fields; then its own form is printed. An accepted spec is printed even if it
    // would be rejected today.
    let mut object = match serde_json::from_value::<App>(canonical) {
        Ok(known) => model::manifest::to_value(&known, &app.limits),
        Err(_) => json!({"apiVersion": app.api_version, "kind": app.kind, "metadata": app.metadata, "spec": spec}),
    };
    object["status"] = json!(app.status);
    object
}
