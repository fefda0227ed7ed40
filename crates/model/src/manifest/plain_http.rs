//! The default of `https`: a route that says nothing about TLS redirects if another route of its app requires HTTPS for its host.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::app::{App, Https, Route};

/// Issuers of certificates ask below it, over plain HTTP.
const ACME_CHALLENGE_PATH: &str = "/.well-known/acme-challenge";

/// Sets the default in `app`, whose `components` are written as `written`.
pub(super) fn fill_in(app: &mut App, written: &Json) {
    let secured = secured_hosts(app);
    for (name, component) in &mut app.spec.components {
        for (index, route) in component.routes.iter_mut().enumerate() {
            let fields = &written[name.as_str()]["routes"][index];
            if is_exception(route, &secured) && fields.get("tls").is_none() && fields.get("https").is_none() {
                route.https = Some(Https::Redirect);
            }
        }
    }
}

/// Writes out the exceptions from the default in `printed`, the `components` of `app` as a manifest.
pub(super) fn write_exceptions(app: &App, printed: &mut Json) {
    let secured = secured_hosts(app);
    for (name, index, _) in app.routes().filter(|(.., route)| is_exception(route, &secured)) {
        printed[name.as_str()]["routes"][index]["https"] = Https::Both.as_str().into();
    }
}

/// The routes of `app` that are exceptions from the default.
pub fn plain_routes_of_secured_hosts(app: &App) -> impl Iterator<Item = &Route> {
    let secured = secured_hosts(app);
    app.routes().map(|(.., route)| route).filter(move |route| is_exception(route, &secured))
}

fn secured_hosts(app: &App) -> BTreeSet<String> {
    app.routes().filter(|(.., route)| route.is_tls_only()).map(|(.., route)| route.host.clone()).collect()
}

fn is_exception(route: &Route, secured: &BTreeSet<String>) -> bool {
    let is_secured = || secured.iter().any(|subject| crate::routing::route::certificate_covers(subject, &route.host));
    route.tls.is_none() && route.https.is_none() && !route.path.starts_with(ACME_CHALLENGE_PATH) && is_secured()
}
