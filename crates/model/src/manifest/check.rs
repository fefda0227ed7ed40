//! Whether an app in canonical form can be right. Owns every rule about values that hold wherever an app comes from, YAML or JSON; must never know
//! where a field stands in a file.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value as Json;

use super::{
    field_path::{component_path, join},
    finding::{Check, Finding, clip},
    host::{self, host},
    http_syntax::{self, file_path, reserved},
    policies::normal_origin,
    resources::memory_conflict,
    walk::entries,
    wording::near,
};
use crate::{
    Code,
    app::{App, Component, FileMount, Source, part_title, source_path},
    frozen::RouteKeyV1,
    id::Name,
    limits,
    links::HttpLink,
    policy::is_token,
    problem::Problem,
    quantity::Millis,
    reuse::{Reuse, ReuseMode},
    routing::route::Route,
    scale::{Concurrency, Scale},
};

/// What is wrong with `app`, made from a manifest.
pub(super) fn app(app: &App) -> Vec<Finding> {
    let mut check = Check::default();
    check.metadata(&app.metadata);
    let components = &app.spec.components;
    if components.is_empty() {
        // Without its name: a manifest that forgot `metadata` has none.
        let problem = Problem::new(Code::E0105, "the App has no component");
        check.add(problem.help("add   components: {web: {source: ./app.wasm}}"), "spec.components".to_owned());
    }
    if components.len() > limits::COMPONENTS_PER_APP_MAX {
        let message = format!(
            "the App `{}` has {} components, and the limit is {}",
            app.metadata.name,
            components.len(),
            limits::COMPONENTS_PER_APP_MAX
        );
        check.add(Problem::new(Code::E0106, message).help("split it into several apps"), "spec.components".to_owned());
    }
    let routes = app.routes().count();
    if routes > limits::ROUTES_PER_APP_MAX {
        let message = format!("the App `{}` has {routes} routes, and the limit is {}", app.metadata.name, limits::ROUTES_PER_APP_MAX);
        check.add(Problem::new(Code::E0106, message).help("use a shorter path prefix or a wildcard host"), "spec.components".to_owned());
    }
    for (name, component) in components {
        check.component(name.as_str(), component);
        check.keep_running(name.as_str(), component, app);
        check.next(name.as_str(), component, app);
        check.dependencies(name, component);
    }
    check.rollout(&app.spec.rollout);
    check.volumes(app);
    match &app.spec.job {
        Some(job) => check.job(app, job),
        None => check.links(app),
    }
    components.iter().for_each(|(name, component)| check.link_names(name.as_str(), &component.links));
    check.neighbors(app);
    check.collisions(app);
    check.allowed_headers(app);
    // The review assumes that each route is valid.
    if check.findings.is_empty() {
        let harmful = [super::route_review::harmful_routes(app), super::schedules::misleading(app), super::temporary_paths::lost_data(app)];
        harmful.into_iter().flatten().for_each(|problem| check.add(problem.clone(), problem.path));
    }
    check.findings
}

/// What is wrong with `app`, which came as canonical JSON: the same, and fields that are not canonical or not in effect.
pub(super) fn canonical(app: &App) -> Vec<Problem> {
    let mut problems: Vec<Problem> = self::app(app).into_iter().map(|finding| finding.problem).collect();
    for (name, component) in &app.spec.components {
        let path = |field: &str| component_path(name.as_str(), field);
        if component.source == Source::Absent && component.upstream.is_none() {
            let problem = Problem::new(Code::E0105, format!("component `{name}` has no `source`"));
            problems.push(problem.at(path("source")).help("send the digest of an uploaded file, or an `upstream`"));
        }
        for part in component.parts() {
            let (Source::File(file) | Source::Remote(file)) = part.source else { continue };
            let message =
                format!("the source of {} is the file `{file}`, but a server cannot read local files", part_title(name, part.key));
            let problem = Problem::new(Code::E0106, message).at(source_path(name, part.key));
            problems.push(problem.help("upload the file and send its digest: sha256:…"));
        }
        for (index, file) in component.files.iter().enumerate() {
            if let Source::File(from) | Source::Remote(from) = &file.source {
                let message = format!("`files[{index}]` of component `{name}` is the file `{from}`, but a server cannot read local files");
                let problem = Problem::new(Code::E0106, message).at(path(&format!("files[{index}].from")));
                problems.push(problem.help("upload the file and send its digest: sha256:…"));
            }
        }
        problems.extend(memory_conflict(&path("resources"), &component.resources, None, None));
        if !component.egress.allow.is_sorted_by(|one, other| one < other) {
            let problem = Problem::new(Code::E0106, format!("`egress.allow` of component `{name}` is not in canonical form"));
            problems.push(problem.at(path("egress.allow")).help("sort the entries and remove duplicates"));
        }
        for (index, route) in component.routes.iter().enumerate() {
            if !is_canonical(route) {
                let problem = Problem::new(Code::E0106, format!("`routes[{index}]` of component `{name}` is not in canonical form"));
                let help = "host and header names in lower case, methods in upper case, sorted and without duplicates; no `https` that follows from `tls`";
                problems.push(problem.at(path(&format!("routes[{index}]"))).help(help));
            }
        }
    }
    problems
}

/// Headers of a route that differ in case alone. They are one, and the app made from `values` has one of them.
pub(super) fn doubled_headers(values: &Json) -> Vec<Finding> {
    let mut check = Check::default();
    for (name, component) in entries(&values["spec"]["components"]) {
        for (index, route) in component["routes"].as_array().into_iter().flatten().enumerate() {
            let mut seen = BTreeMap::new();
            let names = |field: &'static str| entries(&route[field]).map(move |(header, _)| (field, header));
            for (field, header) in names("headers").chain(names("responseHeaders")) {
                let Some(first) = seen.insert((field, header.to_ascii_lowercase()), header) else { continue };
                let problem = Problem::new(
                    Code::E0104,
                    format!("`{}` and `{}` are the same header in a route of component `{name}`", clip(first), clip(header)),
                );
                let path = component_path(name, &format!("routes[{index}].{field}.{header}"));
                check.add_key(problem.label("differs only in case").help("keep one of them"), path);
            }
        }
    }
    check.findings
}

fn is_canonical(route: &Route) -> bool {
    let lower = |text: &str| !text.bytes().any(|byte| byte.is_ascii_uppercase());
    host::normal(&route.host) == route.host
        && route.headers.keys().all(|name| lower(name))
        && route.methods.iter().all(|method| !method.bytes().any(|byte| byte.is_ascii_lowercase()))
        && route.methods.is_sorted_by(|one, other| one < other)
        && !route.has_needless_https()
        && route.cors.iter().flat_map(|cors| &cors.origins).all(|origin| normal_origin(origin) == *origin)
}

impl Check {
    fn component(&mut self, name: &str, component: &Component) {
        let path = |field: &str| component_path(name, field);
        if matches!(&component.source, Source::File(file) if file.trim().is_empty()) {
            let problem = Problem::new(Code::E0106, format!("the source of component `{name}` names no file"));
            self.add(problem.help("write the file's path: source: ./app.wasm"), path("source"));
        }
        self.spin(name, component);
        self.listen(name, component);
        self.upstream(name, component);
        for (key, value) in &component.env {
            if key.is_empty() || key.contains(['=', '\0']) {
                let problem = Problem::new(Code::E0106, format!("`{}` is not a valid environment variable name", key.replace('\0', "\\0")));
                self.add_key(problem.help("a name cannot contain `=`"), path(&format!("env.{key}")));
            }
            self.reject_nul(value, &format!("env.{key}"), name);
        }
        for (index, argument) in component.args.iter().enumerate() {
            self.reject_nul(argument, &format!("args[{index}]"), name);
        }
        self.secrets(name, component);
        let values = component.config.len();
        if component.config_from.is_some() && values > 0 || component.config.contains_key("config") && values > 1 {
            let problem = Problem::new(Code::E0112, format!("`config` of component `{name}` names a Config and holds values too"));
            let help = "put the values into that Config, including the values from `defaults`; a value cannot be called `config`";
            self.add(problem.help(help), path("config"));
        }
        if values == 1 && component.config.contains_key("config") {
            let problem = Problem::new(
                Code::E0106,
                format!("`config` of component `{name}` holds nothing but the key `config`, which means a reference"),
            );
            self.add(problem.help("give the key another name"), path("config"));
        }
        if component.config.contains_key("") {
            self.add(
                Problem::new(Code::E0106, format!("a key in `config` of component `{name}` is empty")).help("name it"),
                path("config"),
            );
        }
        self.settings_size(name, component);
        self.resources(&path("resources"), &component.resources);
        if let Some(reuse) = &component.reuse {
            self.reuse(&path("reuse"), reuse);
        }
        self.egress(name, component);
        self.files(name, component);
        self.scale(name, &path("scale"), component);
        self.health(name, component);
        self.queues(name, component);
        self.schedules(name, component);
        self.placement(name, component);
        self.local_reads(name, component);
        for (index, route) in component.routes.iter().enumerate() {
            self.route(name, &path(&format!("routes[{index}]")), route);
        }
    }

    /// How many instances.
    fn scale(&mut self, name: &str, path: &str, component: &Component) {
        let most = limits::REPLICAS_MAX;
        match &component.scale {
            Scale::Unset | Scale::PerNode => {}
            Scale::Fixed { instances } => {
                self.outside(join(path, "replicas"), instances.to_string(), *instances <= most, format!("0 to {most}"));
            }
            Scale::Auto(auto) => {
                self.outside(join(path, "max"), auto.max.to_string(), (1..=most).contains(&auto.max), format!("1 to {most}"));
                if auto.min > auto.max {
                    let message = format!("`scale.min` of component `{name}` is {}, above its `max` of {}", auto.min, auto.max);
                    let help = format!("write `max: {}` or more, or a lower `min`", auto.min);
                    self.add(Problem::new(Code::E0106, message).help(help), join(path, "min"));
                }
                let wrong = match auto.concurrency {
                    Concurrency::Requests(requests) if requests == 0 || requests > component.resources.max_in_flight => {
                        requests.to_string()
                    }
                    Concurrency::Percent(percent) if !(1..=100).contains(&percent) => format!("{percent}%"),
                    _ => return,
                };
                let range = format!("1 to `maxInFlight`, which is {}, or 1% to 100% of it", component.resources.max_in_flight);
                self.outside(join(path, "target.concurrency"), wrong, false, range);
            }
        }
    }

    /// How sandboxes are used again.
    fn reuse(&mut self, path: &str, reuse: &Reuse) {
        let mut outside = |field: &str, value: String, is_inside: bool, range: String| {
            self.outside(join(path, field), value, is_inside, range);
        };
        if let Some(age) = reuse.max_age {
            let most = limits::IDLE_TIMEOUT_MAX;
            outside("maxAge", age.to_string(), (Millis(1)..=most).contains(&age), format!("1ms to {most}"));
        }
        let (count, most) = (1..=limits::COUNT_MAX, limits::COUNT_MAX);
        let (at_once, kept, requests) = (reuse.max_concurrent, reuse.sandboxes.unwrap_or(1), reuse.max_requests);
        outside("maxConcurrent", at_once.to_string(), count.contains(&at_once), format!("1 to {most}"));
        outside("sandboxes", kept.to_string(), count.contains(&kept), format!("1 to {most}"));
        outside("maxRequests", requests.to_string(), requests <= most, format!("at most {most}"));
    }

    /// Refuses the settings that would stop, restart or duplicate a program that must keep running.
    fn keep_running(&mut self, name: &str, component: &Component, app: &App) {
        let Some(reuse) = component.reuse.as_ref().filter(|reuse| reuse.keeps_running()) else { return };
        let may_be_idle = component.scale == Scale::Unset || matches!(component.scale, Scale::Auto(auto) if auto.min == 0);
        let conflicts = [
            (
                reuse.mode == Some(ReuseMode::Fresh) || reuse.sandboxes != Some(1) || reuse.max_requests != 0,
                "requires one long-lived sandbox",
                "in `reuse`, set `sandboxes: 1`, `maxRequests: 0`, and a mode other than `fresh`",
            ),
            (may_be_idle, "requires a `scale` without `min: 0`", "add `scale: {replicas: 1}`; each instance runs its own timers"),
            (
                app.spec.rollout.effective_steps().iter().any(|step| step.weight > 0),
                "conflicts with a release that sends requests to two revisions, because both would run their timers",
                "use no canary, or move the component to its own app",
            ),
        ];
        for (_, reason, help) in conflicts.into_iter().filter(|(applies, ..)| *applies) {
            let problem = Problem::new(Code::E0106, format!("`reuse.keepRunning` of component `{name}` {reason}"));
            self.add(problem.help(help), component_path(name, "reuse.keepRunning"));
        }
    }

    fn egress(&mut self, name: &str, component: &Component) {
        let rules = &component.egress.allow;
        if rules.len() > limits::EGRESS_RULES_MAX {
            let message =
                format!("`egress.allow` of component `{name}` has {} rules, and the limit is {}", rules.len(), limits::EGRESS_RULES_MAX);
            self.add(Problem::new(Code::E0106, message).help("use *.SUFFIX or a network"), component_path(name, "egress.allow"));
        }
    }

    /// Whether links within the app lead to components that it has. Another app may come later.
    fn links(&mut self, app: &App) {
        let components = &app.spec.components;
        for (name, component) in components {
            for (link, HttpLink { to }) in &component.links.http {
                let is_own = to.app.as_ref().is_none_or(|other| *other == app.metadata.name);
                if !is_own || components.contains_key(&to.component) {
                    continue;
                }
                let message = format!("the link `{link}` of component `{name}` leads to `{to}`, and the app has no such component");
                let meant = near(to.component.as_str(), components.keys().map(Name::as_str));
                let help = meant.map_or_else(
                    || "write the name of a component of this app, or APP/COMPONENT".to_owned(),
                    |name| format!("did you mean `{name}`?"),
                );
                let problem = Problem::new(Code::E0106, message).label("not a component").help(help);
                self.add(problem, component_path(name.as_str(), &format!("links.http.{link}.to")));
            }
        }
    }

    fn files(&mut self, name: &str, component: &Component) {
        if component.files.len() > limits::FILES_PER_COMPONENT_MAX {
            let (count, most) = (component.files.len(), limits::FILES_PER_COMPONENT_MAX);
            let problem = Problem::new(Code::E0212, format!("component `{name}` has {count} files, and the limit is {most}"));
            self.add(problem.help("combine them into fewer files, or build them into the component"), component_path(name, "files"));
        }
        let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
        // What a manifest names may be a directory, and is looked at where it is read; what is stored is one file.
        let is_file = |file: &FileMount| file.source.digest().is_some();
        let stored: BTreeSet<&str> = component.files.iter().filter(|file| is_file(file)).map(|file| file.to.as_str()).collect();
        for (index, file) in component.files.iter().enumerate() {
            let FileMount { source, to } = file;
            let path = |field: &str| component_path(name, &format!("files[{index}].{field}"));
            if let Err(help) = file_path(to) {
                let problem = Problem::new(Code::E0106, format!("`{}` in `files` of component `{name}` is not a file path", clip(to)));
                self.add(problem.label("invalid").help(help), path("to"));
            }
            if matches!(source, Source::File(from) if from.trim().is_empty() || from.contains('\0') || from.starts_with("sha256:")) {
                let problem =
                    Problem::new(Code::E0106, format!("`files[{index}].from` of component `{name}` names no file")).label("invalid");
                self.add(problem.help("write the path of a file or directory beside the manifest"), path("from"));
            }
            if let Some(first) = seen.insert(to.trim_end_matches('/'), index) {
                let problem =
                    Problem::new(Code::E0106, format!("`files[{index}]` of component `{name}` has the same path as `files[{first}]`"));
                self.add(problem.label("taken").help("give one of them another `to`"), path("to"));
            }
            let inside = to.match_indices('/').skip(1).map(|(end, _)| &to[..end]).find(|above| stored.contains(above));
            if inside.is_some() || to.ends_with('/') && is_file(file) {
                let what = inside.map_or("a directory".to_owned(), |above| format!("inside the file {above}"));
                let problem =
                    Problem::new(Code::E0106, format!("`files[{index}]` of component `{name}` is mounted at `{}`, {what}", clip(to)));
                self.add(problem.help("name the path of a file"), path("to"));
            }
        }
    }

    fn settings_size(&mut self, name: &str, component: &Component) {
        let pairs: usize = component.env.iter().chain(&component.config).map(|(key, value)| key.len() + value.len()).sum();
        let bytes = pairs + component.args.iter().map(String::len).sum::<usize>();
        if bytes > limits::SETTINGS_BYTES_MAX {
            let message =
                format!("env, config and args of component `{name}` have {bytes} bytes, and the limit is {}", limits::SETTINGS_BYTES_MAX);
            self.add(Problem::new(Code::E0106, message).help("build large data into the component"), component_path(name, "env"));
        }
    }

    fn secrets(&mut self, name: &str, component: &Component) {
        let path = |field: &str| component_path(name, field);
        if component.secrets.len() > limits::SECRETS_PER_COMPONENT_MAX {
            let message = format!("component `{name}` has {} secrets", component.secrets.len());
            let help = format!("the limit is {}", limits::SECRETS_PER_COMPONENT_MAX);
            self.add(Problem::new(Code::E0106, message).help(help), path("secrets"));
        }
        for (key, reference) in &component.secrets {
            let taken = [("env", &component.env), ("config", &component.config)].into_iter().find(|(_, texts)| texts.contains_key(key));
            if let Some((field, _)) = taken {
                let problem = Problem::new(Code::E0112, format!("`{key}` of component `{name}` is a secret and is also set in `{field}`"));
                self.add_key(problem.help("keep one of them"), path(&format!("secrets.{key}")));
            }
            if key.is_empty() || key.contains(['=', '\0']) {
                let problem = Problem::new(Code::E0106, format!("`{}` is not a valid environment variable name", key.replace('\0', "\\0")));
                self.add_key(problem.help("a name cannot contain `=`"), path(&format!("secrets.{key}")));
            }
            if !super::objects::is_data_key(&reference.key) {
                let problem = Problem::new(Code::E0106, format!("`{}` is not a key of a Secret", clip(&reference.key)));
                self.add(problem.help(super::objects::DATA_KEY_HELP), path(&format!("secrets.{key}.key")));
            }
            if reference.version == Some(0) {
                let problem = Problem::new(Code::E0106, format!("`secrets.{key}` of component `{name}` names version 0"));
                self.add(problem.help("versions count from 1"), path(&format!("secrets.{key}.version")));
            }
        }
    }

    fn reject_nul(&mut self, value: &str, field: &str, name: &str) {
        if value.contains('\0') {
            let problem = Problem::new(Code::E0106, format!("`{}` of component `{name}` contains a NUL byte", field.replace('\0', "\\0")));
            self.add(problem.help("remove it"), component_path(name, field));
        }
    }

    fn route(&mut self, component: &str, path: &str, route: &Route) {
        let mut wrong = |field: &str, message: String, help: &str| {
            let problem = Problem::new(Code::E0106, format!("{message} in a route of component `{component}`"));
            self.add(problem.label("invalid").help(help), format!("{path}.{field}"));
        };
        if let Err(help) = host(&route.host) {
            wrong("host", format!("`{}` is not a host", clip(&route.host)), help);
        }
        for (field, value) in [("path", Some(&route.path)), ("rewrite", route.rewrite.as_ref())] {
            if let Some((value, help)) = value.and_then(|value| Some((value, http_syntax::path(value).err()?))) {
                wrong(field, format!("`{}` is not a path", clip(value)), &help);
            }
        }
        for method in &route.methods {
            if let Err(help) = http_syntax::method(method) {
                wrong("methods", format!("`{}` is a method that cannot be routed", clip(method)), help);
            }
        }
        for (field, value, max) in
            [("timeout", route.timeout, limits::TIMEOUT_MAX), ("idleTimeout", route.idle_timeout, limits::IDLE_TIMEOUT_MAX)]
        {
            if value == Millis(0) || value > max {
                wrong(field, format!("`{field}: {value}` is out of range"), &format!("write 1ms to {max}"));
            }
        }
        if route.max_body > limits::BODY_BYTES_MAX {
            wrong(
                "maxBody",
                format!("`maxBody: {}` is out of range", route.max_body),
                &format!("write at most {}", limits::BODY_BYTES_MAX),
            );
        }
        for (name, value) in &route.headers {
            self.header(component, path, name, value);
        }
        self.policies(component, path, route);
    }

    fn header(&mut self, component: &str, path: &str, name: &str, value: &str) {
        let wrong = if !is_token(name) {
            Some((format!("`{}` is not a header name", clip(name)), "write a name like x-version"))
        } else if value.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
            Some((format!("the value of `{name}` is not a header value"), "write it in one line"))
        } else {
            reserved(name).map(|help| (format!("the header `{name}` cannot be matched"), help))
        };
        if let Some((message, help)) = wrong {
            let problem = Problem::new(Code::E0106, format!("{message} in a route of component `{component}`")).label("invalid");
            self.add_key(problem.help(help), format!("{path}.headers.{name}"));
        }
    }

    /// Routes that match on the same things, whichever components they belong to.
    fn collisions(&mut self, app: &App) {
        let mut owners: HashMap<RouteKeyV1, String> = HashMap::new();
        for (name, component) in &app.spec.components {
            for (index, route) in component.routes.iter().enumerate() {
                // A route with a word in the place of the parameter would win.
                let admits_others = |other: &Route| other.redirect.is_none() && other.auth() != route.auth();
                if route.parameters && route.auth().is_some() && component.routes.iter().any(admits_others) {
                    let message =
                        format!("`{}` of component `{name}` has `auth` and `parameters` while another route lacks that `auth`", route.path);
                    let problem = Problem::new(Code::E0106, message).help("put `auth` on the path before the first parameter");
                    self.add(problem, component_path(name.as_str(), &format!("routes[{index}].auth")));
                }
                if let Some(owner) = owners.insert(RouteKeyV1::of(route), format!("`routes[{index}]` of component `{name}`")) {
                    let message = format!(
                        "`routes[{index}]` of component `{name}` matches the same requests as {owner}: {}{}",
                        route.host, route.path
                    );
                    let problem = Problem::new(Code::E0401, message).label("the same host, path, methods and headers");
                    let place = if route.host.is_empty() { "" } else { ".host" };
                    self.add(
                        problem.help("give one of them another host or path"),
                        component_path(name.as_str(), &format!("routes[{index}]{place}")),
                    );
                }
            }
        }
    }
}
