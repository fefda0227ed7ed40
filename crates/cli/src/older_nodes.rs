//! What the command line does in place of a server of an older release. See docs/design/mixed-versions.md.

pub(crate) mod gateways;

use api::v1::{AppView, ApplyAnswer, Outcome as Written, RunRequest, RunState};
use model::{Code, problem::Problem};

use crate::{
    failure::Failure,
    input::{
        documents::{Documents, LoadedApp},
        static_site,
    },
    session::Session,
};

/// A server of release 0.1 would report a site as invalid Wasm. Later servers check the release of every node themselves.
pub(crate) async fn check_server_knows_sites(documents: &Documents, session: &Session) -> Result<(), Failure> {
    let has_site =
        |loaded: &LoadedApp| loaded.app.spec.components.values().any(|one| static_site::directory_of(one, &loaded.directory).is_some());
    if !documents.apps.iter().any(has_site) || session.client().await?.settings().await?.is_some() {
        return Ok(());
    }
    let nodes = session.client().await?.nodes().await?.items;
    let older = nodes.iter().find(|node| node.version.is_empty() || node.version.starts_with("0.1."));
    let name = older.map_or("the server", |node| node.name.as_str());
    let problem = Problem::new(Code::E0414, format!("a site needs every node to be new enough, and {name} runs shoal 0.1"));
    Err(Failure::from_problem(problem.help("upgrade every node, one after the other, then apply it again")))
}

/// A leader of a release before 0.4 would report `upstream` as an unknown field.
pub(crate) async fn check_nodes_know_upstreams(documents: &Documents, session: &Session) -> Result<(), Failure> {
    if documents.apps.iter().flat_map(|loaded| loaded.app.spec.components.values()).all(|component| component.upstream.is_none()) {
        return Ok(());
    }
    // The caller may not be allowed to list nodes. The server refuses the app in any case.
    let Ok(nodes) = session.client().await?.nodes().await else { return Ok(()) };
    let older = nodes.items.iter().find(|node| ["0.1.", "0.2.", "0.3."].iter().any(|release| node.version.starts_with(release)));
    let Some(node) = older else { return Ok(()) };
    let message = format!("`upstream` needs every node to be new enough, and {} runs shoal {}", node.name, node.version);
    Err(Failure::from_problem(Problem::new(Code::E0414, message).help("upgrade every node, one after the other, then apply it again")))
}

/// For a server of 0.2, which names no effects.
pub(crate) async fn repeat_failed_runs(
    answer: &ApplyAnswer,
    session: &Session,
    runs_on_apply: fn(&AppView) -> bool,
) -> Result<(), Failure> {
    for object in answer.objects.iter().filter(|object| object.is_job && object.outcome != Written::Created) {
        let app = session.client().await?.job(&object.app).await?;
        let last = app.status.job.iter().flat_map(|job| &job.runs).find(|run| run.revision == object.revision && run.args.is_none());
        let failed = last.filter(|run| matches!(run.state, RunState::Failed | RunState::Cancelled) && runs_on_apply(&app));
        if let Some(run) = failed.filter(|run| object.outcome == Written::Unchanged || run.index < object.version) {
            session.terminal.hint(format!("run {} of {} did not succeed, so it runs again", run.number, object.app));
            session.client().await?.start_run(&object.app, &RunRequest { args: None, by: session.by() }).await?;
        }
    }
    Ok(())
}
