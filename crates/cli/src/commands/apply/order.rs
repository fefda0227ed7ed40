//! Decides in which order one `apply` writes its documents. An App waits for the success of the Jobs that the apply starts from the same
//! directory, except for the Jobs that need the App: those that link to it or share its Volume. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use model::{
    id::{AppId, Name},
    kinds::Kind,
    links::Links,
};
use serde::Deserialize as _;
use serde_json::Value;

/// The Apps and Jobs of an apply. Documents are known by their numbers.
pub(super) struct Order<'a> {
    documents: &'a [Value],
    pub(super) ids: BTreeMap<usize, AppId>,
    /// The documents that must be written before a document, or together with it.
    needs: BTreeMap<usize, BTreeSet<usize>>,
    /// The Jobs that must have succeeded before an App is written.
    awaits: BTreeMap<usize, BTreeSet<usize>>,
}

impl<'a> Order<'a> {
    /// Without any waiting. `replaced` apps hand their routes to other Apps, which must happen in one request.
    pub(super) fn new(documents: &'a [Value], replaced: &BTreeSet<AppId>) -> Self {
        let ids: BTreeMap<_, _> = documents.iter().enumerate().filter_map(|(number, document)| Some((number, id_of(document)?))).collect();
        let (mut numbers, mut users) = (BTreeMap::new(), BTreeMap::<_, BTreeSet<usize>>::new());
        for (number, id) in &ids {
            numbers.insert(id, *number);
            volumes(&documents[*number]).for_each(|volume| _ = users.entry((&id.namespace, volume)).or_default().insert(*number));
        }
        let mut needs = BTreeMap::<usize, BTreeSet<usize>>::new();
        for (number, id) in &ids {
            let links = components(&documents[*number]).filter_map(|component| Links::deserialize(&component["links"]).ok());
            let callees = links.flat_map(|links| links.http.into_values()).filter_map(|link| numbers.get(&link.to.of(id).app).copied());
            let sharers = volumes(&documents[*number]).flat_map(|volume| &users[&(&id.namespace, volume)]).copied();
            needs.entry(*number).or_default().extend(callees.chain(sharers));
        }
        for old in replaced.iter().filter_map(|id| numbers.get(id).copied()) {
            for app in ids.keys().copied().filter(|number| !is_job(&documents[*number]) && has_routes(&documents[*number])) {
                needs.entry(old).or_default().insert(app);
                needs.entry(app).or_default().insert(old);
            }
        }
        Self { documents, ids, needs, awaits: BTreeMap::new() }
    }

    /// Writes two Apps in one request, so that a route can move between them.
    pub(super) fn keep_together(&mut self, pair: [&AppId; 2]) {
        let numbers: Vec<usize> = self.ids.iter().filter(|(_, id)| pair.contains(id)).map(|(number, _)| *number).collect();
        numbers.iter().for_each(|number| self.needs.entry(*number).or_default().extend(&numbers));
    }

    /// Lets the Apps that are `changed` wait for the `started` Jobs of their directories.
    pub(super) fn wait_for(&mut self, started: &BTreeSet<AppId>, changed: &BTreeSet<AppId>, directories: &BTreeMap<AppId, PathBuf>) {
        let directory = |number: &usize| directories.get(&self.ids[number]).map_or(Path::new(""), PathBuf::as_path);
        let among =
            |ids: &BTreeSet<AppId>| self.ids.iter().filter(|(_, id)| ids.contains(id)).map(|(number, _)| *number).collect::<Vec<_>>();
        let apps: Vec<_> = among(changed).into_iter().filter(|number| !is_job(&self.documents[*number])).collect();
        for job in among(started) {
            // Includes what the Job waits for indirectly, so that nothing waits in a circle.
            let needed = self.reachable(job);
            for app in apps.iter().filter(|app| directory(app) == directory(&job) && !needed.contains(app)) {
                self.awaits.entry(*app).or_default().insert(job);
            }
        }
    }

    /// The Apps and Jobs whose spec has one of `names`.
    pub(super) fn naming(&self, names: &BTreeSet<&str>) -> BTreeSet<AppId> {
        let is_naming = |number: usize| words(&self.documents[number]["spec"].to_string()).any(|word| names.contains(word));
        self.ids.iter().filter(|(number, _)| is_naming(**number)).map(|(_, id)| id.clone()).collect()
    }

    /// The Jobs for which any App waits.
    pub(super) fn awaited(&self) -> BTreeSet<usize> {
        self.awaits.values().flatten().copied().collect()
    }

    /// The Jobs that have not `succeeded`, and without which the document `number` cannot be written.
    pub(super) fn blockers(&self, number: usize, succeeded: &BTreeSet<usize>) -> BTreeSet<usize> {
        let awaited = self.reachable(number).into_iter().filter_map(|other| self.awaits.get(&other)).flatten();
        awaited.filter(|job| !succeeded.contains(job)).copied().collect()
    }

    /// The `unwritten` documents that can be written now. While an App waits, so do the other objects that only it may need: its serving
    /// revision would otherwise get new settings, or lose a bucket.
    pub(super) fn next(&self, unwritten: &BTreeSet<usize>, succeeded: &BTreeSet<usize>) -> Vec<usize> {
        let apps = unwritten.iter().copied().filter(|number| self.ids.contains_key(number));
        let (mut ready, waiting): (BTreeSet<_>, BTreeSet<_>) = apps.partition(|number| self.blockers(*number, succeeded).is_empty());
        if waiting.is_empty() {
            return unwritten.iter().copied().collect();
        }
        let mut objects: Vec<_> = unwritten.iter().copied().filter(|number| !self.ids.contains_key(number)).collect();
        let is_global = |number: &mut usize| matches!(kind_of(&self.documents[*number]), Some(Kind::Namespace | Kind::Cluster));
        ready.extend(objects.extract_if(.., is_global));
        let mut unread: Vec<_> = ready.iter().copied().collect();
        while let Some(number) = unread.pop() {
            // Every reference is a name in the spec. A word that only looks like a reference writes its object earlier than necessary.
            let text = self.documents[number]["spec"].to_string();
            let words: BTreeSet<&str> = words(&text).collect();
            for named in objects
                .extract_if(.., |object| self.documents[*object]["metadata"]["name"].as_str().is_some_and(|name| words.contains(name)))
            {
                ready.insert(named);
                unread.push(named);
            }
        }
        ready.into_iter().collect()
    }

    fn reachable(&self, start: usize) -> BTreeSet<usize> {
        let (mut found, mut open) = (BTreeSet::from([start]), vec![start]);
        while let Some(number) = open.pop() {
            open.extend(self.needs.get(&number).into_iter().chain(self.awaits.get(&number)).flatten().filter(|next| found.insert(**next)));
        }
        found
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-')
}

fn kind_of(document: &Value) -> Option<Kind> {
    document["kind"].as_str().map_or(Some(Kind::App), Kind::named)
}

pub(super) fn is_job(document: &Value) -> bool {
    kind_of(document) == Some(Kind::Job)
}

fn id_of(document: &Value) -> Option<AppId> {
    let name = |field: &str| document["metadata"][field].as_str()?.parse::<Name>().ok();
    kind_of(document).filter(|kind| matches!(kind, Kind::App | Kind::Job))?;
    Some(AppId { namespace: name("namespace")?, name: name("name")? })
}

/// A Job has the fields of its component at the top.
fn components(document: &Value) -> impl Iterator<Item = &Value> {
    document["spec"]["components"].as_object().into_iter().flat_map(|components| components.values()).chain([&document["spec"]])
}

fn volumes(document: &Value) -> impl Iterator<Item = &str> {
    components(document).filter_map(|component| component["volume"]["to"].as_str())
}

fn has_routes(document: &Value) -> bool {
    components(document).any(|component| component["routes"].as_array().is_some_and(|routes| !routes.is_empty()))
}

#[cfg(test)]
mod tests {
    use model::manifest::{Document, parse};

    use super::*;

    /// Each of `manifests` is a kind, a name and the fields. Names that start with `far` are in another directory, and a route
    /// moves between those that end with `moved`.
    fn rounds(manifests: &[(&str, &str, &str)], failing: &str) -> String {
        let canonical = |(kind, name, fields): &(&str, &str, &str)| {
            let spec = match *kind {
                "App" => format!("{{components: {{web: {{source: a.wasm, {fields}}}}}}}"),
                "Job" => format!("{{source: a.wasm, {fields}}}"),
                _ => format!("{{{fields}}}"),
            };
            let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}");
            Document::to_canonical(&parse(&text, "", &BTreeMap::new()).expect(name)[0])
        };
        let documents: Vec<_> = manifests.iter().map(canonical).collect();
        let mut order = Order::new(&documents, &BTreeSet::new());
        let all: BTreeSet<_> = order.ids.values().cloned().collect();
        let jobs = order.ids.iter().filter(|(number, _)| is_job(&documents[**number])).map(|(_, id)| id.clone()).collect();
        if let Some(pair) = all.iter().filter(|id| id.name.as_str().ends_with("moved")).collect::<Vec<_>>().first_chunk() {
            order.keep_together(*pair);
        }
        let far = all.iter().filter(|id| id.name.as_str().starts_with("far")).map(|id| (id.clone(), "far".into())).collect();
        order.wait_for(&jobs, &all, &far);
        let (mut unwritten, mut succeeded, mut rounds) = ((0..documents.len()).collect::<BTreeSet<_>>(), BTreeSet::new(), Vec::new());
        while let Some(round) = Some(order.next(&unwritten, &succeeded)).filter(|round| !round.is_empty()) {
            unwritten.retain(|number| !round.contains(number));
            succeeded.extend(round.iter().filter(|number| manifests[**number].1 != failing));
            rounds.push(round.iter().map(|number| manifests[*number].1).collect::<Vec<_>>().join(" "));
        }
        rounds.join(", ")
    }

    #[test]
    fn an_app_waits_for_the_jobs_of_its_directory_that_do_not_need_it() {
        let (shop, migrate) = (("App", "shop", ""), ("Job", "migrate", ""));
        let (to_shop, to_api) = ("links: {http: {shop: {to: shop/web}}}", "links: {http: {api: {to: api/web}}}");
        let volume = "volume: {to: files, paths: {data: /data}}";
        for (manifests, failing, expected) in [
            (&[shop, migrate][..], "", "migrate, shop"),
            (&[shop, migrate], "migrate", "migrate"),
            (&[shop, ("App", "far", ""), migrate], "migrate", "far migrate"),
            (&[shop, ("App", "far", to_shop), migrate], "", "migrate, shop far"),
            (&[("App", "moved", ""), ("App", "far-moved", ""), migrate], "", "migrate, moved far-moved"),
            (&[shop, ("Job", "smoke", to_shop)], "", "shop smoke"),
            (&[shop, ("App", "api", to_shop), ("Job", "smoke", to_api)], "", "shop api smoke"),
            (&[shop, ("Job", "smoke", to_shop), migrate], "", "migrate, shop smoke"),
            (&[("App", "shop", volume), ("Job", "migrate", volume)], "", "shop migrate"),
            (&[("App", "shop", volume), ("Job", "local", volume), migrate], "", "migrate, shop local"),
            (&[shop, ("App", "api", ""), ("Job", "one", to_shop), ("Job", "two", to_api)], "", "shop one, api two"),
        ] {
            assert_eq!(rounds(manifests, failing), expected);
        }
    }

    #[test]
    fn only_the_objects_of_the_jobs_are_written_first() {
        let objects = [("Secret", "db", "data: {url: a}"), ("Config", "flags", "data: {a: b}")];
        let apps = [("App", "shop", ""), ("Job", "migrate", "secrets: {URL: {secret: db, key: url}}")];
        assert_eq!(rounds(&[objects, apps].concat(), ""), "db migrate, flags shop");
    }
}
