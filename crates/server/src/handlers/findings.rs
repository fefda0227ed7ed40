//! The findings of `shoal doctor` about apps and nodes.

use std::sync::Arc;

use api::v1::{Finding, List};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal},
    views::findings::{self, Gateways},
};

use super::why_site;
use crate::{api_error::ApiError, context::ServerContext, extract::JsonResponse, https_support};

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
    items.extend(published_private_files(&context, &state).await);
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

/// An exempt site was packed with the inputs of `apply` and with private keys.
async fn published_private_files(context: &ServerContext, state: &state::State) -> Vec<Finding> {
    let routed =
        state.apps().filter(|record| !record.is_deleting).filter_map(|record| state.revision(&record.id, record.routed_revision()?));
    let exempt: Vec<_> = routed.filter(|revision| state.is_exempt(revision)).filter_map(|revision| context.apps.get(revision)).collect();
    let mut found = Vec::new();
    for app in exempt {
        for (name, component) in app.spec.components.iter().filter(|(_, one)| !one.routes.is_empty() && one.upstream.is_none()) {
            let Some(Some(path)) = why_site::examine(context, component, |site| site.private_file()).await else { continue };
            let help = "apply its manifest again, and rotate the keys and values that it has published".to_owned();
            found.push(Finding { subject: format!("app {}", app.id()), message: format!("the site `{name}` publishes /{path}"), help });
        }
    }
    found
}
