//! Warnings for applied apps. Certificates in directories are checked at a gateway, which alone can read them. Warnings never reject a
//! change.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    mesh::WHY_PATH,
    v1::{WhyAnswer, WhyState},
};
use control::admission::{
    documents::ValidatedApp,
    links, route_policies,
    warnings::{self, ClusterFacts},
};
use control::views::app_cache::AppCache;
use model::{app::App, id::AppId, problem::Problem};
use state::State;
use tokio::time::timeout;

use crate::{
    artifacts::ArtifactStore,
    limits::{HOSTS_CHECKED_MAX, WARNINGS_MAX},
    workers::worker_client::WorkerClient,
};

/// The warnings of each app; `before` and `after` are the states around the apply.
pub(crate) async fn warnings_by_app(
    worker_client: &WorkerClient,
    cache: &AppCache,
    artifacts: &ArtifactStore,
    apps: &[ValidatedApp],
    before: &State,
    after: &State,
) -> BTreeMap<AppId, Vec<Problem>> {
    let hosts_without_certificate =
        hosts_without_certificate(worker_client, after, &warnings::hosts_needing_gateway_certificate(apps)).await;
    let known = ClusterFacts { server_sockets: server_sockets(after), hosts_without_certificate };
    let removed = links::removed_components(before, apps);
    let about = |one: &ValidatedApp| {
        let id = one.app.id();
        let broken = links::broken_link_warnings(after, &|revision| cache.get(revision), &id, &removed);
        let warnings = warnings::of(&one.app, &known).into_iter().chain(warnings::of_artifacts(one)).chain(broken);
        let orders = route_policies::order_warnings(after, &one.app);
        (id, warnings.chain(orders).chain(warnings::of_placement(after, &one.app)).chain(changed_auth(cache, before, &one.app)).collect())
    };
    let mut all: BTreeMap<AppId, Vec<Problem>> = apps.iter().map(about).collect();
    for one in apps {
        let lost = lost_indexes(artifacts, before, one).await;
        all.entry(one.app.id()).or_default().extend(lost);
    }
    all
}

/// The sites of `checked` that lack the `index.html` of the serving revision.
async fn lost_indexes(artifacts: &ArtifactStore, before: &State, checked: &ValidatedApp) -> Vec<Problem> {
    let serving = before.app(&checked.app.id()).and_then(|record| before.revision(&record.id, record.routed_revision()?));
    let mut lost = Vec::new();
    for (name, facts) in &checked.inspections {
        if matches!(facts.as_deref(), Some(Ok(facts)) if facts.lacks_index())
            && let Some(earlier) = serving.and_then(|revision| revision.component(name.as_str()))
            && let Ok(Some(earlier)) = artifacts.inspection(&earlier.digest).await
            && matches!(&*earlier, Ok(earlier) if earlier.is_site() && !earlier.lacks_index())
        {
            lost.push(warnings::of_lost_index(name));
        }
    }
    lost
}

/// The routes of `app` that differ in `auth` from the revision that serves in `before`.
pub(crate) fn changed_auth(cache: &AppCache, before: &State, app: &App) -> Vec<Problem> {
    let serving = before.app(&app.id()).and_then(|record| cache.get(before.revision(&record.id, record.routed_revision()?)?));
    serving.map(|serving| route_policies::auth_warnings(&serving, app)).unwrap_or_default()
}

/// `HOST:PORT` of every listener of the servers; apps cannot reach them.
pub(crate) fn server_sockets(state: &State) -> Vec<String> {
    let addresses = state.servers().flat_map(|node| [&node.addresses.api, &node.addresses.peer, &node.addresses.mesh]);
    addresses.filter(|address| !address.is_empty()).cloned().collect()
}

/// The hosts for which a gateway has no certificate, with the name of its node. Empty if the gateway does not answer in time.
async fn hosts_without_certificate(worker_client: &WorkerClient, state: &State, hosts: &BTreeSet<&str>) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    if hosts.is_empty() {
        return found;
    }
    let Some(worker) = worker_client.nearest(state) else { return found };
    let ask = async {
        for host in hosts.iter().take(HOSTS_CHECKED_MAX) {
            let Ok(answer) = worker_client.read(&worker, WHY_PATH, &format!("url=https://{host}/")).await else { break };
            let Ok(why) = serde_json::from_slice::<WhyAnswer>(&answer) else { break };
            if why.steps.iter().any(|step| step.name == "certificate" && step.state == WhyState::Blocks) {
                found.insert((*host).to_owned(), worker.name.clone());
            }
        }
    };
    let _ = timeout(WARNINGS_MAX, ask).await;
    found
}
