//! The rules of `next` and `uses`.

use super::{
    field_path::component_path,
    finding::{Check, clip},
    wording::near,
};
use crate::{
    Code,
    app::{App, Component, part_title},
    dependency::Group,
    id::Name,
    limits::{DEPENDENCIES_MAX, DEPENDENCY_KEY_BYTES_MAX},
    links::NEXT_LINK,
    problem::Problem,
};

impl Check {
    pub(super) fn next(&mut self, name: &str, component: &Component, app: &App) {
        let Some(next) = component.next.as_ref().filter(|_| app.spec.job.is_none()) else { return };
        let mut wrong = |field: &str, fault: String, help: String| {
            self.add(Problem::new(Code::E0106, format!("component `{name}` {fault}")).help(help), component_path(name, field));
        };
        if !app.spec.components.contains_key(next) {
            let meant = near(next.as_str(), app.spec.components.keys().map(Name::as_str));
            let help =
                meant.map_or_else(|| "write the name of a component of this app".to_owned(), |name| format!("did you mean `{name}`?"));
            wrong("next", format!("has `next: {next}`, and the app has no such component"), help);
        }
        if app.chain(component).skip(1).any(|one| one.next.as_ref().is_some_and(|to| to.as_str() == name)) || next.as_str() == name {
            wrong(
                "next",
                "would get its own requests again through `next`".to_owned(),
                "end the chain with a component without `next`".to_owned(),
            );
        }
        let links = &component.links;
        let named = [("http", links.http.contains_key(NEXT_LINK)), ("store", links.store.contains_key(NEXT_LINK))];
        for (kind, _) in named.into_iter().chain([("queue", links.queue.contains_key(NEXT_LINK))]).filter(|(_, is_taken)| *is_taken) {
            let help = "rename the link: both would be http://next.internal/".to_owned();
            wrong(&format!("links.{kind}.{NEXT_LINK}"), "has `next`, and a link called `next`".to_owned(), help);
        }
        for (index, _) in component.routes.iter().enumerate().filter(|(_, route)| route.websocket) {
            let help = format!("give this route to `{}`, with `auth` if it needs a guard", app.name_behind(component).unwrap_or(next));
            wrong(&format!("routes[{index}].websocket"), "is a middleware, which cannot pass on WebSockets".to_owned(), help);
        }
    }

    pub(super) fn dependencies(&mut self, name: &Name, component: &Component) {
        let mut wrong = |field: String, message: String, help: &str| {
            self.add_key(Problem::new(Code::E0106, message).help(help), component_path(name.as_str(), &field));
        };
        if component.uses.len() > DEPENDENCIES_MAX {
            let message = format!("component `{name}` has {} dependencies, and the limit is {DEPENDENCIES_MAX}", component.uses.len());
            wrong("uses".to_owned(), message, "name a whole package instead of its interfaces, or call some of the code over a link");
        }
        let has_data_links = !component.links.store.is_empty() || !component.links.queue.is_empty();
        for (key, dependency) in &component.uses {
            let title = part_title(name, Some(key));
            if let Some(text) = [key].into_iter().chain(&dependency.export).find(|text| !is_wit_name(text)) {
                let message = format!("`{}` in `uses` of component `{name}` is not a WIT name", clip(text));
                wrong(format!("uses.{key}"), message, "write a package like acme:geo, or an interface like acme:geo/lookup");
            } else if dependency.export.is_some() && key.contains(':') && !key.contains('/') {
                wrong(
                    format!("uses.{key}.export"),
                    format!("{title} is a whole package, and has `export`"),
                    "name one interface as the key",
                );
            }
            // Such links are HTTP addresses, and all parts of a sandbox share one HTTP client.
            if has_data_links && dependency.inherit.contains(&Group::Egress) && !dependency.inherit.contains(&Group::Stores) {
                let message = format!("{title} inherits `egress`, which also reaches the component's Stores and Queues");
                wrong(format!("uses.{key}.inherit"), message, "inherit `stores` too, or run the library as a component behind a link");
            }
        }
    }
}

fn is_wit_name(text: &str) -> bool {
    text.len() <= DEPENDENCY_KEY_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-:/@.+".contains(&byte))
}
