//! One component of a Spin app as a component of a manifest.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{Code, problem::Problem, spin::without_wildcard};
use serde_json::{Map, Value, json};

use super::{
    files,
    variables::{self, Variables, literal},
};

const NO_SQL: &str = "keep the data in `key_value_stores`, or reach a database server with a client library over tcp://HOST:PORT";

/// Ports of a range that become a rule each. With three schemes and two kinds of address four such ranges fit into `egress`.
const RANGE_PORTS_MAX: usize = 8;

/// Fields that cannot work, each with the way around it.
const REFUSED: [(&str, &str); 3] = [
    ("sqlite_databases", NO_SQL),
    ("ai_models", "call a model over HTTP, and add its host to `allowed_outbound_hosts`"),
    ("allowed_http_hosts", "write `allowed_outbound_hosts`, with a scheme for each host"),
];

/// Fields that are translated, or that say nothing about how the component runs.
const KNOWN: [&str; 14] = [
    "dependencies",
    "source",
    "variables",
    "environment",
    "files",
    "exclude_files",
    "allowed_outbound_hosts",
    "key_value_stores",
    "build",
    "description",
    "targets",
    "tool",
    "profile",
    "dependencies_inherit_configuration",
];

/// A middleware of a trigger, as a component of its own.
pub(super) struct Layer {
    pub(super) name: String,
    pub(super) next: String,
    /// The component at the end of its chain.
    pub(super) behind: String,
}

/// What the components of an app share, and what they add to it.
pub(super) struct App<'a> {
    pub(super) name: String,
    pub(super) directory: &'a Path,
    pub(super) variables: Variables,
    /// Of the variables, as far as they are given.
    pub(super) values: &'a BTreeMap<String, String>,
    /// The variable with the host of all routes.
    pub(super) host: &'static str,
    pub(super) components: Vec<String>,
    /// Each public route with its component.
    pub(super) routes: Vec<(String, String)>,
    /// The chains of middleware.
    pub(super) layers: Vec<Layer>,
    /// For each trigger of a component, its first middleware or else the component.
    pub(super) entrances: BTreeMap<String, Vec<String>>,
    pub(super) buckets: BTreeSet<String>,
    /// The template of each key of the Secret.
    pub(super) secrets: BTreeMap<String, String>,
    pub(super) notes: Vec<String>,
    pub(super) problems: Vec<Problem>,
}

pub(super) fn entries(table: &Value) -> impl Iterator<Item = (&String, &Value)> {
    table.as_object().into_iter().flatten()
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn texts(list: &Value) -> Vec<&str> {
    items(list).iter().chain([list]).filter_map(Value::as_str).collect()
}

pub(super) fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == json!([]) || *value == json!({})
}

impl App<'_> {
    pub(super) fn refuse(&mut self, field: &str, why: &str, help: &str) {
        self.problems.push(Problem::new(Code::E0215, format!("`{field}` {why}")).help(help));
    }

    pub(super) fn component(&mut self, id: &str, given: &Value) -> Value {
        for (field, _) in entries(given).filter(|(field, value)| !KNOWN.contains(&field.as_str()) && !is_empty(value)) {
            let help = REFUSED.iter().find(|(known, _)| known == field).map_or("remove it", |(_, help)| help);
            self.refuse(&format!("component.{id}.{field}"), "is not supported", help);
        }
        if let Some(site) = self.site(id, given) {
            return site;
        }
        let own: Vec<&String> = self.routes.iter().filter(|(_, to)| self.is_in_chain(id, to)).map(|(route, _)| route).collect();
        let env: Map<_, _> = entries(&given["environment"]).map(|(key, value)| (key.clone(), text_of(value).into())).collect();
        let mut out =
            json!({"source": null, "build": self.build(&given["build"]), "env": env, "routes": self.routes(id), "spin": {"routes": own}});
        out["source"] = self.source(&format!("component.{id}.source"), &given["source"]);
        out["next"] = json!(self.next_of(id));
        out["files"] = self.files(id, given);
        for (key, value) in entries(&given["variables"]) {
            self.setting(id, key, value.as_str().unwrap_or_default(), &mut out);
        }
        for label in texts(&given["key_value_stores"]).into_iter().map(|label| label.replace('_', "-")) {
            out["links"]["store"][&label] = json!({"to": self.name, "bucket": label, "access": "write"});
            self.buckets.insert(label);
        }
        let rules: Vec<String> =
            texts(&given["allowed_outbound_hosts"]).iter().flat_map(|host| self.outbound(id, host, &mut out)).collect();
        out["egress"] = if rules.is_empty() { Value::Null } else { json!({"allow": rules}) };
        without_empty(out)
    }

    fn next_of(&self, id: &str) -> Option<&str> {
        self.layers.iter().find(|layer| layer.name == id).map(|layer| layer.next.as_str())
    }

    /// Whether the requests of the component `first` pass the component `id`.
    fn is_in_chain(&self, id: &str, first: &str) -> bool {
        std::iter::successors(Some(first), |name| self.next_of(name)).take(self.layers.len() + 1).any(|name| name == id)
    }

    /// Where calls to `component` enter. As in Spin, there is no such place if it has several triggers, and all have middleware.
    fn entry_of<'a>(&'a self, component: &'a str) -> Option<&'a str> {
        match self.entrances.get(component).map(Vec::as_slice) {
            Some([only]) => Some(only),
            Some(all) if all.iter().all(|entry| entry != component) => None,
            _ => Some(component),
        }
    }

    pub(super) fn source(&mut self, field: &str, source: &Value) -> Value {
        let text = |field: &str| source[field].as_str();
        match (source.as_str(), text("url").zip(text("digest")), text("registry").zip(text("package")).zip(text("version"))) {
            (Some(path), ..) => literal(path).into(),
            (_, Some((url, digest)), _) => literal(&format!("{url}@{digest}")).into(),
            (.., Some(((registry, package), version))) => format!("oci://{registry}/{}:{version}", package.replace(':', "/")).into(),
            _ => {
                self.refuse(field, "names no file", "write a path, {url, digest} or {registry, package, version}");
                Value::Null
            }
        }
    }

    /// Nodes serve files themselves, in place of Spin's file server.
    fn site(&self, id: &str, given: &Value) -> Option<Value> {
        given["source"]["url"].as_str().filter(|url| url.ends_with("/spin_static_fs.wasm"))?;
        // The routes of a site need a rewrite, which a middleware in front of it would see.
        let is_behind_middleware = self.layers.iter().any(|layer| layer.behind == id);
        let ([mount], false) = (items(&given["files"]), is_behind_middleware) else { return None };
        let directory = mount["source"]
            .as_str()
            .filter(|path| !path.starts_with("..") && mount["destination"] == "/" && is_empty(&given["exclude_files"]))?;
        let mut out = json!({"source": literal(directory), "build": self.build(&given["build"]), "routes": self.routes(id)});
        for route in out["routes"].as_array_mut()?.iter_mut().filter(|route| route["path"] != "/") {
            route["rewrite"] = "/".into();
        }
        for (key, value) in entries(&given["environment"]) {
            match key.as_str() {
                "FALLBACK_PATH" => out["env"]["FALLBACK"] = format!("/{}", text_of(value).trim_start_matches('/')).into(),
                "CACHE_CONTROL" => {
                    out["routes"].as_array_mut()?.iter_mut().for_each(|route| route["responseHeaders"] = json!({"cache-control": value}));
                }
                _ => return None,
            }
        }
        Some(without_empty(out))
    }

    fn routes(&self, id: &str) -> Vec<Value> {
        let own = self.routes.iter().filter(|(_, to)| to == id);
        // With very many routes there is no room for the forms with a last slash.
        let forms = if own.clone().count() * 2 > model::limits::ROUTES_PER_APP_MAX { 1 } else { 2 };
        let paths: BTreeSet<_> = own.flat_map(|(route, _)| paths_of(route).into_iter().take(forms)).collect();
        let route = |(path, exact): (String, bool)| {
            let (host, parameters) = (format!("${{var.{}}}", self.host), path.contains("/:").then_some(true));
            without_empty(json!({"host": host, "path": literal(&path), "exact": exact.then_some(true), "parameters": parameters}))
        };
        paths.into_iter().map(route).collect()
    }

    pub(super) fn build(&self, build: &Value) -> Option<Value> {
        let (commands, dir) = (texts(&build["command"]), build["workdir"].as_str());
        let directory = self.directory.join(dir.unwrap_or("."));
        let watch: BTreeSet<String> = texts(&build["watch"]).iter().flat_map(|pattern| files::watched(pattern, &directory)).collect();
        let command = match commands[..] {
            [] => return None,
            [only] => only.to_owned(),
            _ => commands.iter().map(|command| format!("({command})")).collect::<Vec<_>>().join(" && "),
        };
        let mut build = without_empty(json!({"command": literal(&command), "dir": dir, "watch": watch}));
        // The default of `watch` would be refused.
        if watch.is_empty() && !directory.join("src").exists() {
            build["watch"] = json!([]);
        }
        Some(build)
    }

    fn files(&mut self, id: &str, given: &Value) -> Value {
        let mut mounts = Vec::new();
        for entry in items(&given["files"]) {
            match files::mounts(entry, &texts(&given["exclude_files"]), self.directory) {
                Ok(found) => mounts.extend(found.into_iter().filter(|mount| !mounts.contains(mount)).collect::<Vec<_>>()),
                Err(why) => {
                    self.refuse(&format!("component.{id}.files"), &format!("cannot be read: {why}"), "correct it, or build the app first")
                }
            }
        }
        mounts.into()
    }

    /// A value with a secret in it goes into the Secret.
    fn setting(&mut self, id: &str, key: &str, template: &str, out: &mut Value) {
        let is_secret = |name: &str| self.variables.get(name).is_some_and(|variable| variable.is_secret);
        let has_secret = variables::render(template, literal, |name| (!is_secret(name)).then(String::new)).is_err();
        let Some(text) = self.with_vars(&format!("component.{id}.variables.{key}"), template) else { return };
        if !has_secret {
            out["config"][key] = text.into();
            return;
        }
        let only = text.strip_prefix("${var.").and_then(|rest| rest.strip_suffix('}')).filter(|name| self.variables.contains_key(*name));
        let name = only.map_or_else(|| format!("{id}_{key}").replace('-', "_"), str::to_owned);
        out["secrets"][key] = json!({"secret": format!("{}-variables", self.name), "key": name});
        self.secrets.insert(name, template.to_owned());
    }

    fn with_vars(&mut self, field: &str, template: &str) -> Option<String> {
        let text = variables::render(template, literal, |name| self.variables.contains_key(name).then(|| format!("${{var.{name}}}")));
        text.map_err(|name| self.refuse(field, &format!("uses `{name}`, which is not declared"), "add it to `[variables]`")).ok()
    }

    /// The egress rules for an allowed host. Hosts of the app itself become links in `out`.
    fn outbound(&mut self, id: &str, allowed: &str, out: &mut Value) -> Vec<String> {
        let field = format!("component.{id}.allowed_outbound_hosts");
        let value = |name: &str| self.values.get(name).cloned().or_else(|| self.variables.get(name)?.default.clone());
        if variables::render(allowed, str::to_owned, value).is_ok_and(|text| text.trim().is_empty() || text != allowed && lacks_host(&text))
        {
            self.notes.push(format!("the allowed host `{allowed}` of component `{id}` is empty, and is left out"));
            return Vec::new();
        }
        let Some(allowed) = self.with_vars(&field, allowed) else { return Vec::new() };
        let Some((scheme, authority)) = allowed.trim_end_matches('/').split_once("://") else { return vec![allowed] };
        let (host, port) = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((authority, ""));
        let called = host.strip_suffix(".spin.internal");
        for other in self.components.iter().filter(|other| host == "*" || called == Some("*") || called == Some(other.as_str())) {
            if let Some(entry) = self.entry_of(other) {
                link_to(other, entry, out);
            }
        }
        for (route, other) in self.routes.iter().filter(|_| ["self", "self.alt", "*"].contains(&host)) {
            out["spin"]["selfRoutes"][route] = link_to(other, other, out).into();
        }
        let (ports, is_whole) = ports_of(port);
        let schemes = match scheme {
            _ if called.is_some() || host == "self" || host == "self.alt" => return Vec::new(),
            "*" if ports != [""] => vec!["http", "https", "tcp"],
            "*" => vec!["http", "https"],
            "redis" | "rediss" | "postgres" | "mysql" | "mqtt" | "mqtts" => {
                let help = "the only supported Spin interfaces are variables and key-value; use a client library over tcp://HOST:PORT";
                self.refuse(&field, &format!("has {allowed}, which is not supported"), help);
                return Vec::new();
            }
            other => vec![other],
        };
        let hosts = if host == "*" { vec!["0.0.0.0/0", "[::/0]"] } else { vec![host] };
        let origins = schemes.iter().flat_map(|scheme| hosts.iter().map(move |host| format!("{scheme}://{host}")));
        let rules: Vec<String> = origins.flat_map(|origin| ports.iter().map(move |port| format!("{origin}{port}"))).collect();
        if host == "*" || !is_whole {
            let rest = "other ports and loopback need rules of their own, in an --overlay";
            self.notes.push(format!("{allowed} of component `{id}` becomes {}: {rest}", rules.join(", ")));
        }
        rules
    }
}

/// Such as `https://:443`, which an empty variable leaves of `https://{{ peer }}:443`.
fn lacks_host(url: &str) -> bool {
    url.split_once("://").is_some_and(|(_, rest)| rest.trim().is_empty() || rest.starts_with([':', '/']) && !rest.starts_with("::"))
}

/// Adds a link for `component` to `out`, which leads `to` it or its middleware. Returns the name of the link.
fn link_to(component: &str, to: &str, out: &mut Value) -> String {
    let is_taken = component == model::links::NEXT_LINK || out.pointer(&format!("/links/store/{component}")).is_some();
    let name = if is_taken { model::spin::second_link_name(component) } else { component.to_owned() };
    out["links"]["http"][&name] = json!({"to": to});
    name
}

/// The paths of a manifest that take the requests of `route`, each with whether it is exact. Spin ignores a last slash.
fn paths_of(route: &str) -> Vec<(String, bool)> {
    let (prefix, has_wildcard) = without_wildcard(route);
    let path = format!("/{}", prefix.trim_matches('/'));
    let slashed = (!has_wildcard && path != "/" && !path.contains("/:")).then(|| format!("{path}/"));
    [path].into_iter().chain(slashed).map(|path| (path, !has_wildcard)).collect()
}

/// Each as `:PORT`, or empty for that of the scheme, and whether these are all that `text` allows.
fn ports_of(text: &str) -> (Vec<String>, bool) {
    let Some(range) = text.split_once("..").and_then(|(first, end)| Some(first.parse::<u16>().ok()?.max(1)..end.parse().ok()?)) else {
        let is_number = text.parse::<u16>().is_ok() || text.starts_with("${var.");
        return (vec![if is_number { format!(":{text}") } else { String::new() }], is_number || text.is_empty());
    };
    let usual = [80, 443].into_iter().filter(|port| range.contains(port));
    let ports: BTreeSet<u16> = range.clone().take(RANGE_PORTS_MAX).chain(usual).collect();
    (ports.iter().map(|port| format!(":{port}")).collect(), ports.len() == range.len())
}

fn text_of(value: &Value) -> String {
    literal(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

pub(super) fn without_empty(mut fields: Value) -> Value {
    fields.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !is_empty(value)));
    fields
}
