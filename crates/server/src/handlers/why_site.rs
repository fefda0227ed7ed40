//! What `why` says about requests to a site that get 404 because the fallback page needs different `auth`.

use api::v1::{WhyAnswer, WhyState, WhyStep};
use control::views::{state_view::StateView, why::WhySubject};
use inspect::sites::{SiteIndex, WITHHELD_HELP};
use model::{Code, app::Component, id::ComponentId, problem::Problem, routing::route::WithheldFallback};

use crate::{context::ServerContext, limits::WORKER_ANSWER_MAX};

/// Adds a blocking step if the site has no file for `request`, and would otherwise answer with its fallback page.
pub(super) async fn add_for_url(
    context: &ServerContext,
    view: &StateView,
    answer: &mut WhyAnswer,
    id: &ComponentId,
    request: WithheldFallback,
) {
    let app = view.state.revision(&id.app, request.revision).and_then(|revision| view.apps.get(revision));
    let Some(component) = app.as_ref().and_then(|app| app.spec.components.get(&id.component)) else { return };
    let text = examine(context, component, move |site| {
        let WithheldFallback { path, scope, .. } = request;
        let page = site.fallback_page();
        site.withholds_fallback(&path, &scope).then(|| {
            format!("the request gets 404: the site has no file for `{path}`, and the fallback page `{page}` needs different `auth`")
        })
    });
    let Some(text) = text.await.flatten() else { return };
    if answer.works {
        answer.works = false;
        answer.verdict.clone_from(&text);
    }
    answer.steps.push(step(WhyState::Blocks, text));
}

/// Adds the warnings that `apply` prints for the serving revision.
pub(super) async fn add_for_app(context: &ServerContext, view: &StateView, answer: &mut WhyAnswer, subject: &WhySubject) {
    let revision = view.state.app(&subject.app).and_then(|record| view.state.revision(&subject.app, record.serving?));
    let Some(app) = revision.and_then(|revision| view.apps.get(revision)) else { return };
    let mut warnings: Vec<Problem> = Vec::new();
    for (name, component) in &app.spec.components {
        if subject.component.as_ref().is_none_or(|asked| asked == name) && component.routes.iter().any(|route| route.auth().is_some()) {
            let name = name.clone();
            warnings.extend(examine(context, component, move |site| site.withheld_fallback_warnings(&name)).await.unwrap_or_default());
        }
    }
    if answer.works && !warnings.is_empty() {
        answer.verdict.push_str("; some deep links get 404");
    }
    answer.steps.extend(warnings.into_iter().map(|warning| step(WhyState::Warns, warning.message)));
}

/// Runs `check` on the site of `component`. `None` if the component is not a site, or its artifact is not available in time.
pub(crate) async fn examine<T: Send + 'static>(
    context: &ServerContext,
    component: &Component,
    check: impl FnOnce(SiteIndex<'_>) -> T + Send + 'static,
) -> Option<T> {
    let digest = component.source.digest()?;
    let artifact = context.artifacts.local.path(&digest);
    let component = component.clone();
    let examined = async move {
        context.artifacts.fetch(&digest).await.ok()?;
        tokio::task::spawn_blocking(move || SiteIndex::read(&component, &artifact).map(check)).await.ok()?
    };
    tokio::time::timeout(WORKER_ANSWER_MAX, examined).await.ok()?
}

fn step(state: WhyState, text: String) -> WhyStep {
    WhyStep { name: "site".to_owned(), state, text, code: Some(Code::E0213.into()), help: Some(WITHHELD_HELP.to_owned()) }
}
