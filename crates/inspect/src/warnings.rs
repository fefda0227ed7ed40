//! Warnings about a component that can run, but probably not as its author expects.

use model::{
    Code,
    app::{Component, ReuseMode},
    id::Name,
    problem::Problem,
};

use crate::{
    host_interfaces,
    inspection::{Handler, Inspection},
    permission,
};

/// The warnings about `component`, named `name` in its manifest.
pub fn of(inspection: &Inspection, component: &Component, name: &Name) -> Vec<Problem> {
    let at = |field: &str| format!("spec.components.{name}{field}");
    let mut warnings = Vec::new();
    let own = || inspection.imports.iter().filter(|import| !inspection.is_runtime_import(import));
    // The SDKs of Spin import every interface, whatever the app uses.
    let lacks_bucket = component.links.store.is_empty() && component.spin.is_none();
    if let Some(import) = own().find(|import| host_interfaces::is_key_value(&import.name)).filter(|_| lacks_bucket) {
        let message = format!("component `{name}` imports `{import}` and has no link to a bucket, so it cannot open any bucket");
        let help = "under the name that it opens, add   links: {store: {default: {to: STORE, bucket: BUCKET, access: write}}}";
        warnings.push(Problem::new(Code::E0204, message).at(at("")).help(help));
    }
    if component.egress.allows_tcp() && !permission::reuses_sandbox(component, Some(inspection)) && component.reuse.is_none() {
        let message = format!("component `{name}` gets a fresh sandbox per request, so it reopens its TCP connections for every request");
        let help = "to keep connections between requests, write   reuse: {mode: serial}";
        warnings.push(Problem::new(Code::E0210, message).at(at(".egress.allow")).help(help));
    }
    let is_javascript = inspection.language.as_deref() == Some("JavaScript");
    let keeps_sandboxes =
        component.reuse.as_ref().is_some_and(|reuse| reuse.max_requests == 0 && matches!(reuse.mode, None | Some(ReuseMode::Concurrent)));
    // Only `shoal componentize` exports both.
    if matches!(inspection.language.as_deref(), Some("JavaScript" | "Go"))
        && inspection.handler == Handler::Http03
        && inspection.exports_run()
        && !keeps_sandboxes
        && !component.routes.is_empty()
    {
        let message = format!("component `{name}` starts many sandboxes, and each keeps its connections and timers for up to 25 s");
        let help = "write   reuse: {mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}";
        warnings.push(Problem::new(Code::E0210, message).at(at("")).help(help));
    }
    let is_python_program = inspection.language.as_deref() == Some("Python") && inspection.exports_run();
    if is_python_program && inspection.handler == Handler::Http02 && component.reuse.is_none() {
        let message = format!(
            "component `{name}` gets a fresh sandbox per request, so Python reconnects for every request, and imports the program unless it is preloaded"
        );
        let help = "write   reuse: {mode: serial, sandboxes: 4, maxRequests: 0}";
        warnings.push(Problem::new(Code::E0210, message).at(at("")).help(help));
    }
    if is_javascript && inspection.handler == Handler::Http02 && permission::reuses_sandbox(component, Some(inspection)) {
        let message = format!("if component `{name}` listens for `fetch` events, it gets a fresh sandbox per request in spite of `reuse`");
        let help = "its engine would mix up two requests; build it with `shoal componentize` to reuse sandboxes";
        warnings.push(Problem::new(Code::E0210, message).at(at(".reuse")).help(help));
    }
    warnings
}
