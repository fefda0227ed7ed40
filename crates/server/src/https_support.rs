//! Whether the cluster can serve a route that takes no plain request. Only a gateway knows its listeners and its own trusted proxies.

use api::{
    mesh::WHY_PATH,
    v1::{WhyAnswer, WhyState},
};
use control::admission::documents::ValidatedRequest;
use futures_util::future::join_all;
use model::{Code, id::AppId, manifest::Document, problem::Problem};
use state::{State, command::PRIVATE_BY_DEFAULT_SCHEMA};
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    limits::{HTTPS_PROBES_MAX, WARNINGS_MAX},
    workers::worker_client::WorkerNode,
};

/// # Errors
/// E0513 for the first such route of `request` that a gateway would refuse. A host that serves already is refused only if no gateway
/// can serve it, so that one new node blocks no release. `shoal dev` serves such routes over plain HTTP.
pub(crate) async fn check(context: &ServerContext, state: &State, request: &ValidatedRequest) -> Result<(), ApiError> {
    let routes = request.apps.iter().flat_map(|one| one.app.routes().map(move |route| (one, route)));
    let routes: Vec<_> = routes.filter(|(_, (.., route))| route.is_tls_only()).collect();
    let requested = request.values.iter().find_map(|(_, one)| if let Document::Cluster(one) = one { Some(one.spec.clone()) } else { None });
    let has_proxies = || !requested.unwrap_or_else(|| state.cluster_spec()).trusted_proxies.is_empty();
    if routes.is_empty() || has_proxies() || !context.settings.orders_certificates {
        return Ok(());
    }
    let answers = ask_gateways(context, state).await;
    let Some(lack) = Lack::of(answers.iter().map(|(gateway, lacks_https)| (gateway.name.as_str(), *lacks_https))) else { return Ok(()) };
    let is_new = |id: &AppId, host: &str| {
        let serving = state.app(id).and_then(|record| state.revision(id, record.routed_revision()?)).filter(|one| !state.is_exempt(one));
        let serving = serving.and_then(|revision| context.apps.get(revision));
        serving.is_none_or(|app| !app.routes().any(|(.., route)| route.host == host && route.is_tls_only()))
    };
    let refused = routes.into_iter().find(|(one, (.., route))| lack == Lack::Everywhere || is_new(&one.app.id(), &route.host));
    let Some((one, (name, index, route))) = refused else { return Ok(()) };
    let (reason, remedy) = match lack {
        Lack::Everywhere => ("no node has an HTTPS port".to_owned(), "start the nodes with   --https 0.0.0.0:443   or"),
        Lack::On(node) => {
            (format!("node {node} has no HTTPS port"), "start every node with   --https 0.0.0.0:443   or   --no-ingress   or")
        }
    };
    let message = format!("`{}{}` of component `{name}` needs HTTPS, and {reason}", route.host, route.path);
    let help = format!(
        "{remedy} list the proxy that terminates TLS in `trustedProxies` of the Cluster; to accept plain HTTP, write   https: both"
    );
    let problem = Problem::new(Code::E0513, message).at(format!("spec.components.{name}.routes[{index}]")).help(help);
    Err(ApiError::problems(vec![(one.document, problem)]))
}

/// Which gateways can receive no HTTPS request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lack<'a> {
    Everywhere,
    /// The first of them.
    On(&'a str),
}

impl<'a> Lack<'a> {
    /// A gateway whose answer is unknown excuses no other.
    fn of(mut answers: impl Iterator<Item = (&'a str, Option<bool>)> + Clone) -> Option<Self> {
        let (node, _) = answers.clone().find(|(_, lacks_https)| *lacks_https == Some(true))?;
        Some(if answers.all(|(_, lacks_https)| lacks_https == Some(true)) { Self::Everywhere } else { Self::On(node) })
    }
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
    // A gateway of 0.5 does not say whether it trusts a proxy.
    state.node(gateway.id).filter(|node| node.schema >= PRIVATE_BY_DEFAULT_SCHEMA)?;
    let answer = timeout(WARNINGS_MAX, context.worker_client.read(gateway, WHY_PATH, "url=https://localhost/")).await.ok()?.ok()?;
    let why: WhyAnswer = serde_json::from_slice(&answer).ok()?;
    Some(why.steps.iter().any(|step| step.name == "https" && step.state == WhyState::Blocks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_gateway_without_https_is_enough() {
        for (answers, expected) in [
            ([Some(false), Some(false)], None),
            ([None, Some(false)], None),
            ([None, None], None),
            ([Some(false), Some(true)], Some(Lack::On("two"))),
            ([Some(true), None], Some(Lack::On("one"))),
            ([Some(true), Some(true)], Some(Lack::Everywhere)),
        ] {
            assert_eq!(Lack::of(["one", "two"].into_iter().zip(answers)), expected, "{answers:?}");
        }
    }
}
