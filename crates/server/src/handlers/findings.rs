//! The findings of `shoal doctor` about apps and nodes.

use std::sync::Arc;

use api::v1::{Finding, List};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal},
    views::findings::{self, Gateways},
};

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
    let items = findings::all(&state, &|revision| context.apps.get(revision), &gateways);
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}
