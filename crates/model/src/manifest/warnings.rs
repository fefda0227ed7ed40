//! What a manifest may say and better would not: what does nothing, and secrets in it. Owns the words of these warnings; must never refuse anything.

use super::{field_path::component_path, places::Places};
use crate::{Code, app::App, egress::NoEffect, limits::TIMEOUT_DEFAULT, object::Secret, problem::Problem};

/// Rules of `app` without effect, and routes that are stricter than they seem. `closed` are the cluster's own sockets, each a `HOST:PORT`; none where no server was asked.
pub fn warnings(app: &App, closed: &[String]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (name, component) in &app.spec.components {
        let (egress, field) = (component.effective_egress(), component.egress_field());
        let (code, effect) = if component.upstream.is_some() { (Code::E0525, "is always denied") } else { (Code::E0313, "has no effect") };
        for rule in &egress.allow {
            let (why, help) = match egress.no_effect(rule, closed) {
                None => continue,
                Some(NoEffect::Closed) => {
                    ("the cluster itself uses that address, and no rule can allow it".to_owned(), "remove the rule".to_owned())
                }
                Some(NoEffect::Protected { word, instead }) => {
                    let instead: Vec<_> = instead.iter().map(ToString::to_string).collect();
                    let why = format!("everything it matches is {word}, which requires a rule for the exact address");
                    (why, format!("name the address itself, such as {}", instead.join(" or ")))
                }
            };
            let message = format!("`{rule}` in `{field}` of component `{name}` {effect}: {why}");
            warnings.push(Problem::new(code, message).at(component_path(name.as_str(), field)).help(help));
        }
    }
    warnings.extend(super::route_review::warnings(app));
    warnings
}

/// Timeouts that are written in the manifest with `places`, while another one counts.
pub fn written_without_effect(app: &App, places: &Places) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (name, component) in &app.spec.components {
        let mut warn = |field: &str, why: String, help: &str| {
            let path = component_path(name.as_str(), field);
            if places.is_written(&path) {
                let message = format!("`{field}` of component `{name}` has no effect: {why}");
                warnings.push(Problem::new(Code::E0505, message).at(path).help(help));
            }
        };
        let other_value = "remove it, or set a duration other than the default, such as 29s";
        let timeout = component.effective_timeout();
        if timeout != component.resources.timeout {
            warn("resources.timeout", format!("{TIMEOUT_DEFAULT} is the default, which follows the {timeout} of a route"), other_value);
        }
        for (index, route) in component.routes.iter().enumerate() {
            let field = format!("routes[{index}].timeout");
            if route.timeout > timeout {
                let help = format!("write   resources: {{timeout: {}}}   in the component", route.timeout);
                warn(&field, format!("`resources.timeout` ends a request after {timeout}"), &help);
            } else if component.effective_route_timeout(route) != route.timeout {
                warn(&field, format!("{TIMEOUT_DEFAULT} is the default, which follows the {timeout} of `resources.timeout`"), other_value);
            }
        }
    }
    warnings
}

/// Which values of `secret` stand in its manifest. To be asked before the others are read and put beside them.
pub fn open_secret(secret: &Secret) -> Option<Problem> {
    let open: Vec<&str> = secret.spec.data.iter().filter(|(_, given)| given.text().is_some()).map(|(key, _)| key.as_str()).collect();
    let first = open.first()?;
    let message = format!("values of the Secret `{}` are written in the manifest: {}", secret.metadata.name, open.join(", "));
    let help =
        format!("write   {first}: {{fromFile: ./FILE}}   or   {first}: {{fromEnv: VARIABLE}}   and rotate any value that others have seen");
    Some(Problem::new(Code::E0113, message).at("spec.data").help(help))
}
