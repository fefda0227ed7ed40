//! What `why` says about nodes that are too old for an app.

use api::v1::{WhyAnswer, WhyState, WhyStep};
use inspect::sites::is_legacy_file_server;
use model::{
    Code,
    app::Component,
    id::{AppId, Name},
};
use state::{
    NodeRecord,
    command::{EDGE_SCHEMA, ROUTE_OPTIONS_SCHEMA, SITE_FILES_SCHEMA, UPSTREAM_SCHEMA},
};

use crate::views::{state_view::StateView, why::WhySubject};

/// Adds the step `nodes` if `app` has policies that a node does not know: it was downgraded, or joined later.
pub fn add_older_nodes(answer: &mut WhyAnswer, view: &StateView, app: &AppId) {
    let workers = view.state.nodes().filter(|node| node.is_worker() && node.schema < ROUTE_OPTIONS_SCHEMA);
    let Some(node) = workers.min_by_key(|node| node.schema) else { return };
    let revision = view.state.app(app).and_then(|record| view.state.revision(app, record.routed_revision()?));
    let Some(spec) = revision.and_then(|revision| view.apps.get(revision)) else { return };
    let effect = match spec.routes().map(|(.., route)| route) {
        routes if node.schema >= EDGE_SCHEMA => match routes.clone().find_map(|route| route.newer_field()) {
            Some(_) => "does not know `parameters` or the options of `auth.jwt` in this app's routes",
            None => {
                let warning = super::admission::older_gateway_warning(&view.state, &spec);
                let step = |found: model::problem::Problem| WhyStep {
                    name: "nodes".to_owned(),
                    state: WhyState::Warns,
                    text: found.message,
                    code: Some(found.code),
                    help: Some(found.help),
                };
                return answer.steps.extend(warning.map(step));
            }
        },
        routes if routes.clone().any(|route| route.auth().is_some()) => "answers 404 for this app, because it cannot check `auth`",
        routes if routes.clone().any(|route| !route.policy().is_empty()) || routes.clone().any(|route| route.orders_certificate()) => {
            "ignores the policies of this app's routes and the challenges of its issuer"
        }
        _ => return,
    };
    add_older_node(answer, node, effect, "upgrade it, or send it no requests");
}

/// The components with `files` that run on a node which ignores the `files` of a site, each with such a node. Only the artifact of
/// a component tells whether it is a site.
pub fn files_on_older_nodes<'a>(view: &'a StateView, subject: &WhySubject) -> Vec<(Component, &'a NodeRecord)> {
    let state = &view.state;
    let revision = state.app(&subject.app).and_then(|record| state.revision(&subject.app, record.routed_revision()?));
    let Some(app) = revision.and_then(|revision| view.apps.get(revision)) else { return Vec::new() };
    let older_node = |name: &Name| {
        let placements = state.placements_of(&subject.app).filter(|placement| placement.should_run());
        let placements = placements.filter(|placement| placement.instance.component.component == *name);
        placements.filter_map(|placement| state.node(placement.node)).find(|node| node.schema < SITE_FILES_SCHEMA)
    };
    let asked = app.spec.components.iter().filter(|(name, _)| subject.component.as_ref().is_none_or(|asked| asked == *name));
    asked
        .filter(|(_, component)| !component.files.is_empty() && !component.source.digest().is_some_and(is_legacy_file_server))
        .filter_map(|(name, component)| older_node(name).map(|node| (component.clone(), node)))
        .collect()
}

/// Adds a blocking step which says that the version of `node` has `effect`.
pub fn add_older_node(answer: &mut WhyAnswer, node: &NodeRecord, effect: &str, help: &str) {
    let text = format!("{} runs shoal {} and {effect}", node.name, node.release);
    if answer.works {
        (answer.works, answer.verdict) = (false, text.clone());
    }
    let help = Some(help.to_owned());
    answer.steps.push(WhyStep { name: "nodes".to_owned(), state: WhyState::Blocks, text, code: Some(Code::E0414.into()), help });
}

/// The step for a worker that was downgraded while an app has an upstream.
pub(crate) fn gateway_without_upstreams(view: &StateView) -> Option<WhyStep> {
    let node = view.state.node_below(UPSTREAM_SCHEMA)?;
    let text = format!("{} runs shoal {} and serves no route of this app", node.name, node.release);
    let help = Some("upgrade it, or send it no requests".to_owned());
    Some(WhyStep { name: "nodes".to_owned(), state: WhyState::Blocks, text, code: Some(Code::E0414.into()), help })
}

#[cfg(test)]
mod tests {
    use state::command::{Change, Deploy, SCHEMA};

    use super::*;
    use crate::{
        admission::links::tests::app,
        views::{fixture, why::of_app},
    };

    #[test]
    fn finds_files_on_an_older_worker_that_joins_later() {
        let files = ", files: [{from: 'SOURCE', to: /www/a.txt}]";
        for (files, schema, expected) in
            [(files, SITE_FILES_SCHEMA - 1, vec!["two"]), (files, SCHEMA, vec![]), ("", SITE_FILES_SCHEMA - 1, vec![])]
        {
            let mut state = fixture::founded_with(SCHEMA);
            let app = app("shop", &format!("web: {{source: 'SOURCE', scale: {{perNode: true}}{files}}}"));
            fixture::apply(&mut state, fixture::user_command(Change::Deploy(Deploy::of(&app).expect("it has digests"))));
            fixture::join(&mut state, fixture::worker("two", 3, schema));
            fixture::apply_plan(&mut state);
            let view = StateView { state, ..fixture::state_view(&[]) };
            let (_, subject) = of_app(&view, "shop", |_| Ok(())).expect("it exists");
            let nodes: Vec<_> = files_on_older_nodes(&view, &subject).into_iter().map(|(_, node)| node.name.as_str()).collect();
            assert_eq!(nodes, expected, "{files} with schema {schema}");
        }
    }
}
