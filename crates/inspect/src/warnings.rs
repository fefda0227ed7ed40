//! Warnings about a component that can run, but probably not as its author expects.

use model::{Code, app::Component, id::Name, problem::Problem};

use crate::{host_interfaces, inspection::Inspection, permission};

/// The warnings about `component`, named `name` in its manifest.
pub fn of(inspection: &Inspection, component: &Component, name: &Name) -> Vec<Problem> {
    let at = |field: &str| format!("spec.components.{name}{field}");
    let mut warnings = Vec::new();
    let own = || inspection.imports.iter().filter(|import| !inspection.is_runtime_import(import));
    // The SDKs of Spin import every interface, whatever the app uses.
    let lacks_bucket = component.links.store.is_empty() && component.spin.is_none();
    if let Some(import) = own().find(|import| host_interfaces::is_key_value(&import.name)).filter(|_| lacks_bucket) {
        let message = format!("component `{name}` imports `{import}` and has no link to a bucket, so it can open none");
        let help = "under the name that it opens, add   links: {store: {default: {to: STORE, bucket: BUCKET, access: write}}}";
        warnings.push(Problem::new(Code::E0204, message).at(at("")).help(help));
    }
    if component.egress.allows_tcp() && !permission::reuses_sandbox(component, Some(inspection)) && component.reuse.is_none() {
        let message = format!("component `{name}` gets a fresh sandbox per request, so it opens its TCP connections again for each");
        let help = "to keep connections between requests, write   reuse: {mode: serial}";
        warnings.push(Problem::new(Code::E0210, message).at(at(".egress.allow")).help(help));
    }
    warnings
}
