//! The findings of `shoal doctor` about apps and nodes.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use api::v1::{Finding, List};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal},
    views::{
        assignment::client_host,
        findings::{self, Gateways},
    },
};
use model::{id::Digest, routing::route::is_local_host};

use super::private_sites;
use crate::{api_error::ApiError, context::ServerContext, extract::JsonResponse, https_support, limits::WORKER_ANSWER_MAX};

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<JsonResponse<List<Finding>>, ApiError> {
    if caller.principal.namespace.is_some() {
        return Err(principal::cluster_scope_denied(&caller.principal, "the findings", "use a token without a namespace").into());
    }
    let state = context.state();
    let gateways = Gateways {
        // The listeners of other nodes are not known.
        have_remote_clients: context.settings.has_remote_clients || state.nodes().nth(1).is_some(),
        without_https: https_support::node_without_https(&context, &state).await.filter(|_| context.settings.orders_certificates),
    };
    let mut items = findings::all(&state, &|revision| context.apps.get(revision), &gateways);
    let view = context.state_view();
    let expiry = |secret: &_| (view.certificate)(secret).map(|certificate| certificate.expires_at);
    items.extend(findings::certificates(&state, &|revision| context.apps.get(revision), expiry, view.now));
    items.extend(private_sites::findings(&context, &state).await);
    items.extend(unchecked_django(&context, &state).await);
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

/// Only a running program knows its settings, and a build of 0.5 does not check them.
async fn unchecked_django(context: &ServerContext, state: &state::State) -> Vec<Finding> {
    let routed = state.apps().filter_map(|record| context.apps.get(state.revision(&record.id, record.routed_revision()?)?));
    let (mut found, mut examined) = (Vec::new(), BTreeMap::new());
    for app in routed.collect::<Vec<_>>() {
        for (name, digest) in app.spec.components.iter().filter_map(|(name, one)| Some((name, one.source.digest()?))) {
            let Some(host) = client_host(&app, name).filter(|host| !is_local_host(host)) else { continue };
            let is_unchecked = match examined.entry(digest) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new.insert(has_unchecked_django(context, digest).await == Some(true)),
            };
            found.extend(is_unchecked.then(|| Finding {
                subject: format!("app {}", app.id()),
                message: format!(
                    "`{name}` was built with shoal 0.5 or earlier, so Django may serve {host} with `DEBUG` or its generated key"
                ),
                help: "build it again with this release, which checks these settings:   shoal apply --build".to_owned(),
            }));
        }
    }
    found
}

/// `None` for another language, and if the artifact is not available in time.
async fn has_unchecked_django(context: &ServerContext, digest: Digest) -> Option<bool> {
    tokio::time::timeout(WORKER_ANSWER_MAX, context.artifacts.fetch(&digest)).await.ok()?.ok()?;
    let inspection = context.artifacts.local.inspection(&digest).await.ok()??;
    inspection.as_ref().as_ref().ok().filter(|facts| facts.language.as_deref() == Some("Python"))?;
    let path = context.artifacts.local.path(&digest);
    tokio::task::spawn_blocking(move || Some(inspect::has_unchecked_django(&std::fs::read(path).ok()?))).await.ok()?
}
