//! Checks of `auth` and `tls: auto` against the state. The frozen spec has neither, so `apply` cannot make them.

use api::v1::ErrorDetail;
use model::{
    Code,
    app::{App, Route, RouteTls},
    cluster::{LETS_ENCRYPT, LETS_ENCRYPT_TERMS},
    egress::EgressRule,
    id::{Name, ObjectId},
    manifest::Document,
    problem::Problem,
};
use state::{Revision, State, command::SecretKind};

use crate::{acme, admission::documents::ValidatedRequest};

/// The problems of the routes in `request`, each with the index of its document.
pub fn problems(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    request.apps.iter().flat_map(|one| app_problems(state, request, &one.app).into_iter().map(|problem| (one.document, problem))).collect()
}

/// The problems of the routes of `app`, which is written together with `request`.
pub fn app_problems(state: &State, request: &ValidatedRequest, app: &App) -> Vec<Problem> {
    let of_route = |(name, index, route): (&Name, usize, &Route)| {
        let found = [
            ("auth.apiKeys.secret", missing_keys(state, request, app, route)),
            ("auth.jwt.issuer", issuer_above_ceiling(state, request, app, route)),
            ("tls", second_certificate(state, request, app, route)),
        ];
        found.map(|(field, problem)| Some(problem?.at(format!("spec.components.{name}.routes[{index}].{field}"))))
    };
    app.routes().flat_map(of_route).flatten().collect()
}

fn missing_keys(state: &State, request: &ValidatedRequest, app: &App, route: &Route) -> Option<Problem> {
    let id = ObjectId { namespace: app.metadata.namespace.clone(), name: route.api_keys()?.clone() };
    let requested = request.values.iter().find_map(|(_, document)| match document {
        Document::Secret(secret) if secret.id() == id => Some(SecretKind::from(secret.spec.kind)),
        _ => None,
    });
    let what = match requested.or_else(|| state.secret(&id).map(|record| record.kind)) {
        Some(SecretKind::ApiKeys) => return None,
        Some(other) => format!("is of type {}", other.as_str()),
        None => "does not exist".to_owned(),
    };
    let problem = Problem::new(Code::E0402, format!("the Secret `{id}` with the API keys of `{}{}` {what}", route.host, route.path));
    Some(problem.help(format!(
        "create it, and type the key:   shoal secret set {}{} --type apiKeys CALLER",
        id.name,
        id.namespace.within()
    )))
}

/// `egress.allowed` of `namespace` after `request`.
pub(super) fn egress_ceiling<'a>(state: &'a State, request: &'a ValidatedRequest, namespace: &Name) -> Option<&'a [EgressRule]> {
    let requested = request.values.iter().find_map(|(_, document)| match document {
        Document::Namespace(one) if one.metadata.name == *namespace => Some(&one.spec.egress),
        _ => None,
    });
    requested.or_else(|| state.namespace(namespace).map(|record| &record.policy.egress))?.as_deref()
}

/// Workers fetch the keys of an issuer for the app, so its namespace must allow that destination.
fn issuer_above_ceiling(state: &State, request: &ValidatedRequest, app: &App, route: &Route) -> Option<Problem> {
    let (jwt, namespace) = (route.auth()?.jwt.as_ref()?, &app.metadata.namespace);
    let ceiling = egress_ceiling(state, request, namespace)?;
    let rule = jwt.egress();
    if rule.as_ref().is_some_and(|rule| ceiling.iter().any(|wider| rule.is_covered_by(wider))) {
        return None;
    }
    let message =
        format!("the issuer `{}` is not in `egress.allowed` of the Namespace `{namespace}`", jwt.jwks_uri.as_ref().unwrap_or(&jwt.issuer));
    Some(
        Problem::new(Code::E0418, message)
            .help(format!("ask an admin to add {}", rule.map_or_else(|| "it".to_owned(), |rule| rule.to_string()))),
    )
}

/// A host has `auto` or a Secret: a gateway can show one certificate for it.
fn second_certificate(state: &State, request: &ValidatedRequest, app: &App, route: &Route) -> Option<Problem> {
    let (is_auto, host) = (*route.tls.as_ref()? == RouteTls::Auto, &route.host);
    let differs = |other: &Route| other.host == *host && other.tls.as_ref().is_some_and(|tls| (*tls == RouteTls::Auto) != is_auto);
    let in_request = request.apps.iter().map(|one| &one.app).chain([app]).any(|app| app.routes().any(|(.., other)| differs(other)));
    let is_stored = || {
        let others = state.apps().filter(|other| !other.is_deleting && other.id != app.id());
        let others = others.filter(|other| request.apps.iter().all(|one| one.app.id() != other.id));
        let has_other = |revision: &Revision| match is_auto {
            true => revision.frozen.spec.components.iter().flat_map(|component| &component.certificates).any(|used| used.host == *host),
            false => revision.frozen.acme_hosts().contains(host),
        };
        others.flat_map(|other| other.active_revisions().filter_map(|number| state.revision(&other.id, number))).any(has_other)
    };
    let problem = || Problem::new(Code::E0420, format!("one route of the host `{host}` has `tls: auto`, and another names a Secret"));
    (in_request || is_stored())
        .then(|| problem().help("write the same `tls` in all routes of the host; apps that share it change in one apply"))
}

/// Refuses to delete the Secret `id` while a route takes its API keys.
///
/// # Errors
/// E0417 with the first such app.
pub fn check_unused(state: &State, id: &ObjectId) -> Result<(), ErrorDetail> {
    let apps = state.apps().filter(|app| app.id.namespace == id.namespace && !app.is_deleting);
    let mut revisions =
        apps.flat_map(|app| app.active_revisions().chain(app.standby()).filter_map(|number| state.revision(&app.id, number)));
    let Some(revision) = revisions.find(|revision| revision.frozen.api_keys().contains(&id.name)) else { return Ok(()) };
    let message = format!("the Secret `{id}` has the API keys of {} of app `{}`", revision.number, revision.app);
    Err(ErrorDetail::new(
        Code::E0417,
        message,
        "deploy the app without it, and wait until that release has ended; to lock callers out, revoke their keys with   shoal secret unset",
    ))
}

/// The routes of `app` that gain or change the `auth` of `before`.
pub fn auth_warnings(before: &App, app: &App) -> Vec<Problem> {
    let changed = app.routes().filter_map(|(name, index, route)| {
        let problem =
            Problem::new(Code::E0438, format!("`{}{}` of component `{name}` {}", route.host, route.path, auth_change(before, app, route)?));
        Some(
            problem
                .at(format!("spec.components.{name}.routes[{index}].auth"))
                .help("check that its callers can authenticate: a 401 does not trigger a rollback"),
        )
    });
    changed.collect()
}

/// How the `auth` of `route` differs from that of the routes of `before` whose requests it takes.
fn auth_change(before: &App, app: &App, route: &Route) -> Option<&'static str> {
    let differs = |earlier: &&Route| route.auth().is_some() && earlier.redirect.is_none() && earlier.auth() != route.auth();
    let mut others = before.routes().map(|(.., earlier)| earlier).filter(differs);
    Some(match others.find(|earlier| app.takes_over(route, before, earlier))?.auth() {
        None => "gets `auth`: all its requests need it from the start of the release, also at a weight of 0",
        Some(_) => "changes its `auth`, and so who may call it",
    })
}

/// What happens for the hosts of `app` that have no certificate yet.
pub fn order_warnings(state: &State, app: &App) -> Vec<Problem> {
    let mut ordering = app.routes().filter(|(.., route)| route.orders_certificate());
    let Some((name, index, route)) =
        ordering.find(|(.., route)| state.secret(&acme::secret_id(&app.metadata.namespace, &route.host)).is_none())
    else {
        return Vec::new();
    };
    let spec = state.cluster_spec();
    let is_new_account = state.acme_account().is_none_or(|account| account.directory != spec.acme_directory());
    let issuer = match spec.acme_directory() {
        LETS_ENCRYPT => format!("Let's Encrypt, whose terms the cluster accepts for you ({LETS_ENCRYPT_TERMS})"),
        other => format!("{other}, whose terms the cluster accepts for you"),
    };
    let order = is_new_account.then(|| {
        let help = format!("the host must point to port 80 of the nodes; follow the order with   shoal why https://{}", route.host);
        Problem::new(Code::E0516, format!("the certificate for `{}` will be ordered from {issuer}", route.host)).help(help)
    });
    order.into_iter().map(|problem| problem.at(format!("spec.components.{name}.routes[{index}].tls"))).collect()
}
