//! `shoal why` for links: their URLs, which exist only inside components, and their targets.

use api::v1::{WhyAnswer, WhyState, WhyStep};
use model::{
    id::{ComponentId, Name},
    links::LINK_DOMAIN,
};

use super::{WhySubject, step};
use crate::views::state_view::StateView;

/// The link name in `url`: `api` for `http://api.internal/`.
pub fn link_name(url: &str) -> Option<Name> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.split(':').next()?.to_ascii_lowercase();
    host.strip_suffix(LINK_DOMAIN)?.strip_suffix('.')?.parse().ok()
}

pub fn of_link(state_view: &StateView, url: &str, name: &Name, namespace: &Name) -> WhyAnswer {
    let host = format!("{name}.{LINK_DOMAIN}");
    let inside = format!("`{host}` exists only inside components that have the link `{name}`: clients do not reach it");
    let mut steps = vec![step("host", WhyState::Blocks, inside.clone())];
    let links = links(state_view, name, namespace);
    steps.extend(links.iter().map(|(from, to)| {
        let known = state_view.state.app(&to.app).filter(|record| !record.is_deleting);
        let revision = known.and_then(|record| state_view.state.revision(&record.id, record.wanted));
        if revision.is_some_and(|revision| revision.component(to.component.as_str()).is_some()) {
            let help = format!("`shoal why {}/{}{}` shows its status", to.app.name, to.component, namespace.within());
            WhyStep { help: Some(help), ..step("link", WhyState::Passes, format!("from {from} it leads to {to}")) }
        } else {
            step("link", WhyState::Blocks, format!("from {from} it leads to {to}, which does not exist"))
        }
    }));
    let verdict = if links.is_empty() {
        let text = format!("no component of the namespace `{namespace}` has a link `{name}`");
        let help = format!("in the calling component, write   links: {{http: {{{name}: {{to: COMPONENT}}}}}}");
        steps.push(WhyStep { help: Some(help), ..step("link", WhyState::Warns, text.clone()) });
        format!("{inside}; {text}")
    } else {
        inside
    };
    WhyAnswer { subject: url.to_owned(), verdict, works: false, steps, component: None }
}

/// Adds a step for each link of `subject` whose target has been deleted or renamed.
pub fn add_missing_targets(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject) {
    let routed = |app| view.state.revision(app, view.state.app(app)?.routed_revision()?);
    let Some(app) = routed(&subject.app).and_then(|revision| view.apps.get(revision)) else { return };
    for (name, component) in app.spec.components.iter().filter(|(name, _)| subject.component.as_ref().is_none_or(|asked| asked == *name)) {
        for (link, to) in component.links.http.iter().map(|(link, spec)| (link, spec.to.of(&subject.app))) {
            let target = view.state.app(&to.app).filter(|record| !record.is_deleting);
            let revision = target.and_then(|record| view.state.revision(&record.id, record.routed_revision().unwrap_or(record.wanted)));
            if revision.is_some_and(|revision| revision.component(to.component.as_str()).is_some()) {
                continue;
            }
            let text = format!("the link `{link}` of {} leads to {to}, which does not exist", subject.app.component(name.clone()));
            if answer.works {
                answer.verdict = format!("{}; {text}", answer.verdict);
            }
            let help = "deploy that component again, or apply the app with another link".to_owned();
            answer.steps.push(WhyStep { help: Some(help), ..step("link", WhyState::Warns, text) });
        }
    }
}

/// The components with the link `name`, each with its target.
fn links(state_view: &StateView, name: &Name, namespace: &Name) -> Vec<(ComponentId, ComponentId)> {
    let records = state_view.state.apps().filter(|record| record.id.namespace == *namespace && !record.is_deleting);
    let revisions = records.filter_map(|record| state_view.state.revision(&record.id, record.wanted));
    // Most apps have no links. Skips parsing them.
    let linking = revisions.filter(|revision| revision.frozen.has_links());
    let apps = linking.filter_map(|revision| state_view.apps.get(revision));
    let of_app = |app: &model::app::App| {
        let id = app.id();
        let links =
            app.spec.components.iter().filter_map(|(from, component)| Some((from, component.http_links().find(|(own, _)| own == name)?.1)));
        links.map(|(from, to)| (id.component(from.clone()), to.of(&id))).collect::<Vec<_>>()
    };
    apps.flat_map(|app| of_app(&app)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::fixture::{deploy, state_view};

    #[test]
    fn parses_link_name_from_url() {
        let check = |url: &str, expected: Option<&str>| assert_eq!(link_name(url).as_ref().map(Name::as_str), expected, "{url}");
        check("http://api.internal/", Some("api"));
        check("https://API.internal:8080?a=b", Some("api"));
        for other in ["http://api/", "http://a.api.internal/", "http://api.example/internal", "http://internal/"] {
            check(other, None);
        }
    }

    #[test]
    fn lists_links_with_source_and_target() {
        let state_view = state_view(&[
            deploy("users", "env: {}"),
            deploy("shop", "links: {http: {api: {to: users/web}, old: {to: gone/web}}}"),
            deploy("mail", "links: {http: {api: {to: web}}}"),
        ]);
        let check = |link: &str, namespace: &str, expected: &[&str]| {
            let name = |text: &str| text.parse::<Name>().expect("a name");
            let answer = of_link(&state_view, "http://it/", &name(link), &name(namespace));
            let steps: Vec<String> = answer.steps.iter().skip(1).map(|step| format!("{:?} {}", step.state, step.text)).collect();
            assert_eq!((answer.works, steps), (false, expected.iter().map(|text| (*text).to_owned()).collect()));
        };
        check("api", "default", &["Passes from mail/web it leads to mail/web", "Passes from shop/web it leads to users/web"]);
        check("old", "default", &["Blocks from shop/web it leads to gone/web, which does not exist"]);
        check("api", "team", &["Warns no component of the namespace `team` has a link `api`"]);
    }
}
