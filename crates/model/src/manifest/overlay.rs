//! One manifest laid over another. Owns which document an overlay's document goes to, and that replaced routes keep their protections.

use std::collections::BTreeMap;

use super::{document, field_path::component_path, places::Places, wording::near};
use crate::{
    Code,
    problem::Problem,
    routing::{
        protection::Protection,
        replacement::{NewRoute, replaced_routes},
    },
    syntax::tree::{self, Node},
};

/// A document with its overlays.
pub(super) struct Layered {
    pub tree: Node,
    pub replacements: Vec<Replacement>,
}

/// A document before and after an overlay that replaces routes.
pub(super) struct Replacement {
    before: Node,
    after: Node,
}

impl Layered {
    pub(super) fn new(tree: Node) -> Self {
        Self { tree, replacements: Vec::new() }
    }

    fn lay_over(&mut self, over: Node) {
        let field = |name| over.get("spec").and_then(|spec| spec.get(name));
        let components = field("components").map_or(&[][..], Node::entries).iter().map(|component| &component.node);
        let has_routes = components.chain(field("defaults")).any(|component| component.get("routes").is_some());
        let before = has_routes.then(|| self.tree.clone());
        tree::merge(&mut self.tree, over);
        self.replacements.extend(before.map(|before| Replacement { before, after: self.tree.clone() }));
    }
}

impl Replacement {
    /// A list replaces the whole list, so a new route must repeat each protection of the routes that it replaces, or remove it by name.
    pub(super) fn dropped_protections(mut self, vars: &BTreeMap<String, String>) -> Vec<Problem> {
        let (before, after) = (document::draft_app(&mut self.before, vars), document::draft_app(&mut self.after, vars));
        let (places, mut problems) = (Places::of(&self.after), Vec::new());
        for (name, index, route) in after.routes() {
            let path = component_path(name.as_str(), &format!("routes[{index}]"));
            let is_written = |field: &str| places.is_written(&format!("{path}.{field}"));
            let is_decided =
                |protection: &Protection| is_written(protection.field()) || *protection == Protection::Tls && is_written("https");
            for protection in Protection::ALL.into_iter().filter(|one| one.is_missing(route) && !is_decided(one)) {
                let Some(earlier) =
                    replaced_routes(&before, &after, name, route, NewRoute::ReplacesAll).into_iter().find(|one| protection.is_set(one))
                else {
                    continue;
                };
                let (field, removal) = (protection.field(), protection.removal());
                let message = format!(
                    "`{}{}` of component `{name}` has no `{field}`, and the overlay puts it in place of `{}{}`, which has",
                    route.host, route.path, earlier.host, earlier.path
                );
                let help =
                    format!("an overlay replaces all routes: repeat `{field}` for `{}`, or write   {field}: {removal}", earlier.path);
                problems.push(places.locate(Problem::new(Code::E0438, message).at(&path).help(help)));
            }
        }
        problems
    }
}

/// Lays the documents of `over` on those of `base`.
pub(super) fn merge(base: &mut [Layered], over: Vec<Node>, problems: &mut Vec<Problem>) {
    for document in over {
        let fitting: Vec<usize> = (0..base.len()).filter(|&index| fits(&base[index].tree, &document)).collect();
        match fitting.as_slice() {
            [index] => base[*index].lay_over(document),
            [] => problems.push(unmatched(base, &document)),
            [_, ..] => {
                let problem = Problem::new(Code::E0105, "the overlay's document matches several base documents");
                problems.push(problem.help("name one: kind: App, metadata: {name: NAME}").span(Some(document.place.span())));
            }
        }
    }
}

/// Whether kind, name and namespace of `over`, as far as it has them, are those of `base`.
fn fits(base: &Node, over: &Node) -> bool {
    let same = |base: Option<&Node>, over: Option<&Node>| match (base.and_then(Node::text), over.and_then(Node::text)) {
        (_, None) => true,
        (base, over) => base == over,
    };
    let of = |node: &Node, field: &str| node.get("metadata").and_then(|metadata| metadata.get(field)).cloned();
    same(base.get("kind"), over.get("kind"))
        && same(of(base, "name").as_ref(), of(over, "name").as_ref())
        && same(of(base, "namespace").as_ref(), of(over, "namespace").as_ref())
}

fn unmatched(base: &[Layered], over: &Node) -> Problem {
    let name = |node: &Node| node.get("metadata").and_then(|metadata| metadata.get("name")).and_then(Node::text).unwrap_or("").to_owned();
    let names: Vec<String> = base.iter().map(|one| name(&one.tree)).collect();
    let place = over.get("metadata").and_then(|metadata| metadata.get("name")).map_or(&over.place, |name| &name.place);
    let help = match near(&name(over), names.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("the base documents are {}", names.join(", ")),
    };
    let problem = Problem::new(Code::E0106, format!("the overlay's document `{}` matches no base document", name(over)));
    problem.at("metadata.name").label("no matching base document").help(help).span(Some(place.span()))
}

#[cfg(test)]
mod tests {
    use crate::manifest::{File, merge_overlay};

    /// The messages of the problems. `layers` are the routes of the base and of each overlay.
    fn problems(layers: &[&str]) -> Vec<String> {
        let head = "apiVersion: shoal.dev/v1, kind: App, metadata: {name: shop}";
        let text = |routes: &&str| format!("{{{head}, spec: {{components: {{web: {{source: a.wasm, routes: [{routes}]}}}}}}}}");
        let texts: Vec<String> = layers.iter().map(text).map(|text| text.replace("AUTH", "auth: {apiKeys: {secret: staff}}")).collect();
        let files: Vec<File<'_>> = texts.iter().map(|text| File { name: "app.yaml", text }).collect();
        let found = merge_overlay(files[0], &files[1..], &Default::default()).err();
        found.into_iter().flat_map(|problems| problems.0).map(|problem| problem.message).collect()
    }

    #[test]
    fn an_overlay_drops_no_protection_by_omission() {
        let admin = "{host: a.localhost}, {host: a.localhost, path: /admin, AUTH}";
        for (layers, dropped) in [
            (&["{host: a.localhost, AUTH}", "{host: a.test}"][..], Some("`auth`")),
            (&["{host: a.localhost, AUTH}", "{host: a.test, auth: }"], Some("`auth`")),
            (&["{host: a.localhost, AUTH}", "{host: a.localhost, AUTH}, {host: a.test}"], Some("`auth`")),
            (&["{host: a.test, path: /v1, AUTH}", "{host: a.test, path: /v2}"], Some("`auth`")),
            (&[admin, "{host: a.test}"], Some("`auth`")),
            (&[admin, "{host: a.test, path: /shop, rewrite: /}"], Some("`auth`")),
            (&["{host: a.localhost}", "{host: a.test, AUTH}", "{host: b.test}"], Some("`auth`")),
            (&["{host: a.test, tls: auto}", "{host: b.test}"], Some("`tls`")),
            (&["{host: a.test, rateLimit: {requests: 5}}", "{host: b.test}"], Some("`rateLimit`")),
            (&["{host: a.localhost}", "{host: a.test}"], None),
            (&["{host: a.localhost, AUTH}", "{host: a.test, AUTH}, {host: www.a.test, redirect: 'https://a.test'}"], None),
            (&["{host: a.localhost, AUTH}", "{host: a.test, auth: none}", "{host: b.test}"], None),
            (&[admin, "{host: a.test}, {host: a.test, path: /admin, AUTH}"], None),
            (&["{host: a.test}, {host: b.test, AUTH}", "{host: a.test, timeout: 1m}, {host: b.test, AUTH}"], None),
            (&["{host: a.test, tls: auto, rateLimit: {requests: 5}}", "{host: b.test, tls: off, rateLimit: none}"], None),
        ] {
            let found = problems(layers);
            assert_eq!(found.len(), usize::from(dropped.is_some()), "{layers:?}: {found:?}");
            assert!(dropped.is_none_or(|field| found[0].contains(&format!("has no {field}"))), "{found:?}");
        }
    }

    #[test]
    fn protections_in_defaults_and_in_components_with_the_same_source_count() {
        let pair = "components: {web: {source: a.wasm, routes: [{host: h.test}]}, admin: {source: SOURCE, routes: [{host: h.test, path: /admin, AUTH}]}}";
        let shared = "defaults: {routes: [{host: h.test, AUTH}]}, components: {web: {source: a.wasm}}";
        for (base, over, source, is_refused) in [
            (shared, "defaults: {routes: [{host: o.test}]}", "", true),
            (shared, "defaults: {routes: [{host: o.test, auth: none}]}", "", false),
            (pair, "components: {admin: {routes: []}}", "a.wasm", true),
            (pair, "components: {web: {routes: [{host: o.test}]}}", "a.wasm", true),
            (pair, "components: {web: {routes: [{host: o.test}]}}", "b.wasm", false),
            (pair, "components: {web: {routes: [{host: h.test, timeout: 1m}]}}", "a.wasm", false),
        ] {
            let text = |spec: &str| format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{{spec}}}}}");
            let [base, over] =
                [base, over].map(|spec| text(spec).replace("AUTH", "auth: {apiKeys: {secret: staff}}").replace("SOURCE", source));
            let merged = merge_overlay(File { name: "a", text: &base }, &[File { name: "b", text: &over }], &Default::default());
            assert_eq!(merged.err().map(|found| found.0[0].code.to_string()), is_refused.then(|| "E0438".to_owned()), "{over} {source}");
        }
    }
}
