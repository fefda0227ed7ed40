//! Validates that links lead to existing components, and finds links that a change breaks.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Code,
    app::App,
    id::{AppId, ComponentId},
    job::TASK_COMPONENT,
    problem::Problem,
};
use state::State;

use crate::admission::{
    documents::{ValidatedApp, ValidatedRequest},
    parse_revision::ParseRevision,
};

/// The links in `request` without a target, each with the index of its document.
pub fn unresolved_links(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let mut problems = Vec::new();
    for one in &request.apps {
        for (name, component) in &one.app.spec.components {
            for (link, target) in &component.links.http {
                let to = target.to.of(&one.app.id());
                if to.app == one.app.id() || is_requested(request, &to) || exists(state, &to) {
                    continue;
                }
                let message = format!("the link `{link}` of component `{name}` leads to `{}`, which does not exist", target.to);
                let help = match to.component.as_str() {
                    TASK_COMPONENT => "a Job cannot be called; if this is an App, apply it first, or both together",
                    _ => "apply the app that has it first, or both together",
                };
                let problem = Problem::new(Code::E0402, message).at(format!("spec.components.{name}.links.http.{link}.to"));
                problems.push((one.document, problem.label("no such component").help(help)));
            }
        }
    }
    problems
}

/// E0402 if `earlier`, a revision that is to return, links to a component that has been deleted since.
pub fn deleted_target_problem(state: &State, earlier: &App) -> Option<Problem> {
    earlier.spec.components.iter().find_map(|(name, component)| {
        let mut targets = component.links.http.values().map(|link| link.to.of(&earlier.id()));
        let gone = targets.find(|to| to.app != earlier.id() && !exists(state, to) && !serves(state, to))?;
        let message = format!("in that revision component `{name}` links to `{gone}`, which no longer exists");
        Some(Problem::new(Code::E0402, message).help("apply that app again, or the earlier code with the current links"))
    })
}

/// The components that `apps` have in `before` and lose with this request.
pub fn removed_components(before: &State, apps: &[ValidatedApp]) -> BTreeSet<ComponentId> {
    let of_app = |one: &ValidatedApp| {
        let id = one.app.id();
        let revision = before.app(&id).and_then(|record| before.revision(&id, record.wanted));
        let components = revision.into_iter().flat_map(|revision| &revision.frozen.spec.components);
        let gone = components.filter(|component| !one.app.spec.components.contains_key(&component.name));
        gone.map(|component| id.component(component.name.clone())).collect::<Vec<_>>()
    };
    apps.iter().flat_map(of_app).collect()
}

/// The components of other apps that link to `app`, each with its link targets.
pub fn incoming_links(state: &State, parsed: ParseRevision<'_>, app: &AppId) -> BTreeMap<ComponentId, BTreeSet<ComponentId>> {
    let others = state.apps().filter(|record| record.id.namespace == app.namespace && record.id != *app && !record.is_deleting);
    let revisions = others.flat_map(|record| record.reachable_revisions().filter_map(|number| state.revision(&record.id, number)));
    // Most apps have no links. Skips parsing them.
    let linking = revisions.filter(|revision| revision.frozen.has_links());
    let mut found: BTreeMap<ComponentId, BTreeSet<ComponentId>> = BTreeMap::new();
    for (id, other) in linking.filter_map(|revision| Some((&revision.app, parsed(revision)?))) {
        for (name, component) in &other.spec.components {
            let targets = component.links.http.values().map(|link| link.to.of(id)).filter(|to| to.app == *app);
            targets.for_each(|to| {
                found.entry(id.component(name.clone())).or_default().insert(to);
            });
        }
    }
    found
}

/// Warnings about links to the components that `app` loses.
pub fn broken_link_warnings(after: &State, parsed: ParseRevision<'_>, app: &AppId, removed: &BTreeSet<ComponentId>) -> Vec<Problem> {
    if removed.iter().all(|component| component.app != *app) {
        return Vec::new();
    }
    let leading = incoming_links(after, parsed, app);
    let broken = removed.iter().filter_map(|to| {
        let from: Vec<String> = leading.iter().filter(|(_, targets)| targets.contains(to)).map(|(from, _)| format!("`{from}`")).collect();
        (!from.is_empty()).then(|| {
            let message = format!("component `{}` is removed, and calls over links to it fail from {}", to.component, from.join(", "));
            let help = "apply these apps with links to another component, or keep this one";
            Problem::new(Code::E0402, message).at("spec.components").help(help)
        })
    });
    broken.collect()
}

fn is_requested(request: &ValidatedRequest, component: &ComponentId) -> bool {
    request.apps.iter().any(|one| {
        one.app.id() == component.app && one.app.spec.job.is_none() && one.app.spec.components.contains_key(&component.component)
    })
}

fn serves(state: &State, component: &ComponentId) -> bool {
    let revision = state.app(&component.app).and_then(|record| state.revision(&record.id, record.routed_revision()?));
    revision.is_some_and(|revision| revision.component(component.component.as_str()).is_some())
}

fn exists(state: &State, component: &ComponentId) -> bool {
    let record = state.app(&component.app).filter(|record| !record.is_deleting && !state.is_job(record));
    let revision = record.and_then(|record| state.revision(&record.id, record.wanted));
    revision.is_some_and(|revision| revision.component(component.component.as_str()).is_some())
}

#[cfg(test)]
pub(crate) mod tests {
    use model::{
        app::App,
        manifest::{Document, parse},
    };
    use state::{
        FOUNDER,
        command::{
            Change, Command, CommandV1, Deploy, FoundCluster, Locality, NodeAddresses, NodeFacts, NodeKeys, Plan, PlanStep, SCHEMA,
            SealedBytes,
        },
    };

    use super::*;
    use crate::{admission::documents::ValidatedApp, views::fixture};

    pub(crate) fn app(name: &str, components: &str) -> App {
        let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{{components}}}}}\n");
        let source = model::id::Digest::of(b"artifact").to_string();
        let documents = parse(&text.replace("SOURCE", &source), "app.yaml", &Default::default()).expect("a valid manifest");
        let Some(Document::App(app)) = documents.into_iter().next() else { panic!("{text} is an app") };
        app
    }

    /// One node that reads `schema`, and the app `users`.
    pub(crate) fn cluster(schema: u32) -> State {
        let node = NodeFacts {
            name: "one".into(),
            keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
            addresses: NodeAddresses::default(),
            locality: Locality::default(),
            labels: Default::default(),
            memory_bytes: 1 << 30,
            cpu_millis: 1_000,
            release: "0.1.0".into(),
            schema,
        };
        let found =
            FoundCluster { at: model::id::Timestamp(1), cluster: [1; 16], ca_certificate: vec![], ca_key: SealedBytes(vec![]), node };
        let mut state = State::empty();
        state.apply(model::id::Index(1), &Command::V1(CommandV1::FoundCluster(found))).expect("a cluster begins");
        assert!(state.node(FOUNDER).is_some());
        let users = Deploy::of(&app("users", "api: {source: \"SOURCE\"}")).expect("its source is a digest");
        state.apply(model::id::Index(2), &Command::user(model::id::Timestamp(2), "ann", Change::Deploy(users))).expect("an app");
        state
    }

    #[test]
    fn accepts_links_to_existing_and_requested_components() {
        let request = |apps: Vec<App>| {
            let checked = |(number, app)| ValidatedApp { document: number, app, inspections: Vec::new(), declared_sizes: Vec::new() };
            ValidatedRequest { apps: apps.into_iter().enumerate().map(checked).collect(), values: Vec::new() }
        };
        let web = |to: &str| {
            app("shop", &format!("web: {{source: \"SOURCE\", links: {{http: {{api: {{to: {to}}}}}}}}}, own: {{source: \"SOURCE\"}}"))
        };
        let codes = |apps: Vec<App>| {
            let problems = unresolved_links(&cluster(SCHEMA), &request(apps));
            problems.iter().map(|(number, problem)| format!("{number} {}", problem.code)).collect::<Vec<_>>()
        };
        assert_eq!(codes(vec![web("own"), web("users/api"), web("mail/api")]), ["2 E0402"]);
        assert_eq!(codes(vec![web("mail/api"), app("mail", "api: {source: \"SOURCE\"}")]), Vec::<String>::new());
        assert_eq!(codes(vec![web("users/other")]), ["0 E0402"]);
    }

    #[test]
    fn an_undo_may_link_to_a_removed_component_while_that_serves() {
        let earlier = app("shop", "web: {source: \"SOURCE\", links: {http: {api: {to: users/api}}}}");
        let users = app("users", "other: {source: \"SOURCE\"}");
        let serve = |state: &mut State| {
            let steps = vec![PlanStep::Serve { app: users.id(), revision: state.app(&users.id()).expect("deployed").wanted }];
            fixture::apply(state, CommandV1::ApplyPlan(Plan { at: model::id::Timestamp(3), based_on: state.index(), steps }));
        };
        let mut state = cluster(SCHEMA);
        serve(&mut state);
        fixture::apply(&mut state, fixture::user_command(Change::Deploy(Deploy::of(&users).expect("its source is a digest"))));
        assert_eq!(deleted_target_problem(&state, &earlier), None);
        serve(&mut state);
        assert_eq!(deleted_target_problem(&state, &earlier).map(|problem| problem.code).as_deref(), Some(Code::E0402.as_str()));
    }

    #[test]
    fn warns_about_links_to_removed_components() {
        let parsed = |revision: &state::Revision| serde_json::from_str(&revision.frozen.canonical).ok().map(std::sync::Arc::new);
        let mut state = cluster(SCHEMA);
        let mut deploy = |index: u64, app: &App| {
            let change = Change::Deploy(Deploy::of(app).expect("its source is a digest"));
            state.apply(model::id::Index(index), &Command::user(model::id::Timestamp(index), "ann", change)).expect("an app");
            state.clone()
        };
        let link = |to: &str| format!("web: {{source: \"SOURCE\", links: {{http: {{a: {{to: {to}}}}}}}}}");
        deploy(3, &app("users", "api: {source: \"SOURCE\"}, own: {source: \"SOURCE\", links: {http: {api: {to: api}}}}"));
        deploy(4, &app("shop", &link("users/api")));
        let before = deploy(5, &app("mail", &link("users/own")));
        let users = app("users", "own: {source: \"SOURCE\"}");
        let after = deploy(6, &users);

        let id = |text: &str| text.parse::<ComponentId>().expect("a component");
        let leading = incoming_links(&after, &parsed, &users.id());
        let expected = [("mail/web", "users/own"), ("shop/web", "users/api")];
        assert_eq!(leading, expected.map(|(from, to)| (id(from), BTreeSet::from([id(to)]))).into());

        let removed = removed_components(
            &before,
            &[ValidatedApp { document: 0, app: users.clone(), inspections: Vec::new(), declared_sizes: Vec::new() }],
        );
        assert_eq!(removed, [id("users/api")].into());
        let warnings = broken_link_warnings(&after, &parsed, &users.id(), &removed);
        let messages: Vec<&str> = warnings.iter().map(|warning| warning.message.as_str()).collect();
        assert_eq!(messages, ["component `api` is removed, and calls over links to it fail from `shop/web`"]);
        assert!(broken_link_warnings(&after, &parsed, &app("mail", &link("users/own")).id(), &removed).is_empty());
    }
}
