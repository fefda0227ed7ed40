//! Responses for the command lines of older releases.

use api::v1::AppView;
use axum::http::{HeaderMap, header};
use model::cluster::{Cluster, INCOMPLETE_ANNOTATION};

/// The `apply` of release 0.2 waits without end for a run of the wanted revision, unless it reads that none starts. So it is shown the run
/// that does that work.
pub(crate) fn adapt_job(headers: &HeaderMap, app: &mut AppView) {
    let Some(status) = app.status.job.as_mut().filter(|_| is_of_0_2(headers)) else { return };
    match status.runs.iter_mut().find(|run| Some(run.number) == status.deciding_run) {
        Some(run) => run.revision = app.status.wanted,
        None => status.suspended |= status.is_done,
    }
}

/// A client before 0.4 rejects unknown fields, and reads the Cluster before it deploys a site or an image from a registry.
pub(crate) fn adapt_cluster(headers: &HeaderMap, cluster: &mut Cluster) {
    let is_of_0_3 = headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"shoal/0.3."));
    if !cluster.spec.logins.is_empty() && (is_of_0_3 || is_of_0_2(headers)) {
        cluster.spec.logins.clear();
        cluster.metadata.annotations.insert(INCOMPLETE_ANNOTATION.to_owned(), "upgrade the client to see spec.logins".to_owned());
    }
    let is_of_0_4 = headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"shoal/0.4."));
    if (is_of_0_4 || is_of_0_3 || is_of_0_2(headers)) && cluster.spec.storage.take().is_some() {
        let note = cluster.metadata.annotations.entry(INCOMPLETE_ANNOTATION.to_owned());
        note.or_insert_with(|| "upgrade the client to see spec.storage".to_owned());
    }
}

/// That command line sends neither header.
fn is_of_0_2(headers: &HeaderMap) -> bool {
    !headers.contains_key(header::USER_AGENT) && !headers.contains_key(header::ACCEPT)
}
