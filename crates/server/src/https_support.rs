//! Whether the cluster can serve a route that takes no plain request. Only a gateway knows its listeners and its own trusted proxies.

use api::{
    mesh::WHY_PATH,
    v1::{WhyAnswer, WhyState},
};
use control::admission::documents::ValidatedRequest;
use futures_util::future::join_all;
use model::{Code, manifest::Document, problem::Problem};
use state::{State, command::PRIVATE_BY_DEFAULT_SCHEMA};
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    limits::{HTTPS_PROBES_MAX, WARNINGS_MAX},
    workers::worker_client::WorkerNode,
};

/// # Errors
/// E0513 for the first such route of `request`, if no gateway could serve it. `shoal dev` serves it over plain HTTP.
pub(crate) async fn check(context: &ServerContext, state: &State, request: &ValidatedRequest) -> Result<(), ApiError> {
    let Some(refusal) = refusal(request) else { return Ok(()) };
    let requested = request.values.iter().find_map(|(_, one)| if let Document::Cluster(one) = one { Some(one.spec.clone()) } else { None });
    let has_proxies = !requested.unwrap_or_else(|| state.cluster_spec()).trusted_proxies.is_empty();
    if has_proxies || !context.settings.orders_certificates {
        return Ok(());
    }
    let answers = ask_gateways(context, state).await;
    if answers.is_empty() || answers.iter().any(|(_, lacks_https)| *lacks_https != Some(true)) {
        return Ok(());
    }
    Err(ApiError::problems(vec![refusal]))
}

/// For the first route of `request` that takes no plain request, with the index of its document.
fn refusal(request: &ValidatedRequest) -> Option<(usize, Problem)> {
    let mut routes = request.apps.iter().flat_map(|one| one.app.routes().map(|route| (one.document, route)));
    let (document, (name, index, route)) = routes.find(|(_, (.., route))| route.is_tls_only())?;
    let message = format!("`{}{}` of component `{name}` needs HTTPS, and no node has an HTTPS port", route.host, route.path);
    let help = "start the nodes with   --https 0.0.0.0:443   or list the proxy that terminates TLS in `trustedProxies` of the Cluster; \
                to accept plain HTTP, write   https: both";
    let problem = Problem::new(Code::E0513, message).at(format!("spec.components.{name}.routes[{index}]")).help(help);
    Some((document, problem))
}

/// The name of a node that can receive no HTTPS request, neither itself nor through a proxy.
pub(crate) async fn node_without_https(context: &ServerContext, state: &State) -> Option<String> {
    ask_gateways(context, state).await.into_iter().find(|(_, lacks_https)| *lacks_https == Some(true)).map(|(gateway, _)| gateway.name)
}

/// Whether each gateway lacks HTTPS; `None` if that is not known.
async fn ask_gateways(context: &ServerContext, state: &State) -> Vec<(WorkerNode, Option<bool>)> {
    let gateways = context.worker_client.gateways(state);
    let asked: Vec<_> = gateways.iter().take(HTTPS_PROBES_MAX).map(|gateway| lacks_https(context, state, gateway)).collect();
    let mut answers = join_all(asked).await;
    answers.resize(gateways.len(), None);
    gateways.into_iter().zip(answers).collect()
}

async fn lacks_https(context: &ServerContext, state: &State, gateway: &WorkerNode) -> Option<bool> {
    // An older gateway does not say whether it trusts a proxy.
    state.node(gateway.id).filter(|node| node.schema >= PRIVATE_BY_DEFAULT_SCHEMA)?;
    let answer = timeout(WARNINGS_MAX, context.worker_client.read(gateway, WHY_PATH, "url=https://localhost/")).await.ok()?.ok()?;
    let why: WhyAnswer = serde_json::from_slice(&answer).ok()?;
    Some(why.steps.iter().any(|step| step.name == "https" && step.state == WhyState::Blocks))
}
