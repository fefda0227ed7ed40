//! Routes that the gateway of an older release would serve without their `auth`.

use model::{Code, app::Component, id::Name, problem::Problem, routing::route::Route};

/// A page has two paths, with and without `.html`. Refuses the route `index` if it has `auth` for only one of them: a gateway
/// of release 0.3 would serve the other path to anybody.
pub(crate) fn open_alias(component: &Component, name: &Name, index: usize, has_file: impl Fn(&str) -> bool) -> Option<Problem> {
    let route = Some(&component.routes[index]).filter(|route| route.auth().is_some())?;
    let alias = match route.path.strip_suffix(".html") {
        Some(stem) => stem.strip_suffix("/index").map_or_else(|| stem.to_owned(), |directory| format!("{directory}/")),
        None => Some(format!("{}.html", route.path.trim_end_matches('/'))).filter(|page| has_file(page))?,
    };
    let probe = Route { path: alias, exact: true, ..route.clone() };
    model::routing::route_overlap::answering(component.routes.iter(), &probe)?.is_open().then(|| {
        let message =
            format!("the page `{}` of component `{name}` needs `auth`, and would be served without it as `{}`", route.path, probe.path);
        let help = format!("add a route with the same `auth` for   path: {}", probe.path);
        Problem::new(Code::E0213, message).at(format!("spec.components.{name}.routes[{index}]")).help(help)
    })
}
