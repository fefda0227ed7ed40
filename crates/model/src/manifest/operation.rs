//! The rules for `health`, `placement` and local reads of a component.

use super::{
    field_path::{component_path, join},
    finding::{Check, clip},
    wording::near,
};
use crate::{
    Code,
    app::{App, Component},
    health::HttpCheck,
    id::Name,
    limits::{
        COUNT_MAX, HEALTH_INTERVAL_MIN, IDLE_TIMEOUT_MAX, LOCAL_AGE_MIN, NODE_SELECTOR_MAX, PATH_BYTES_MAX, PLACEMENT_LIST_MAX,
        PRIORITY_MAX, TIMEOUT_MAX,
    },
    placement::{Domain, Regions},
    problem::Problem,
    quantity::Millis,
    scale::Scale,
    selector::is_label_key,
};

/// Whether the host can send a request to `path`.
pub(super) fn is_request_target(path: &str) -> bool {
    path.starts_with('/') && path.len() <= PATH_BYTES_MAX && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>`#".contains(&byte))
}

impl Check {
    pub(super) fn health(&mut self, name: &str, component: &Component) {
        let Some(HttpCheck { path, interval, timeout, unhealthy_after }) = component.health.as_ref().map(|health| &health.http) else {
            return;
        };
        let at = component_path(name, "health.http");
        if !is_request_target(path) {
            let message = format!("`{}` is not a path for the health check of component `{name}`", clip(path));
            let help = "write a path like /health, in visible ASCII; encode other characters as %XX";
            self.add(Problem::new(Code::E0106, message).label("invalid").help(help), join(&at, "path"));
        }
        let intervals = HEALTH_INTERVAL_MIN..=IDLE_TIMEOUT_MAX;
        let range = format!("{HEALTH_INTERVAL_MIN} to {IDLE_TIMEOUT_MAX}");
        self.outside(join(&at, "interval"), interval.to_string(), intervals.contains(interval), range);
        let timeouts = Millis(1)..=TIMEOUT_MAX;
        self.outside(join(&at, "timeout"), timeout.to_string(), timeouts.contains(timeout), format!("1ms to {TIMEOUT_MAX}"));
        let counts = 1..=COUNT_MAX;
        self.outside(
            join(&at, "unhealthyAfter"),
            unhealthy_after.to_string(),
            counts.contains(unhealthy_after),
            format!("1 to {COUNT_MAX}"),
        );
    }

    pub(super) fn placement(&mut self, name: &str, component: &Component) {
        let labels = &component.placement.node_selector;
        let at = component_path(name, "placement.nodeSelector");
        if labels.len() > NODE_SELECTOR_MAX {
            let message =
                format!("`placement.nodeSelector` of component `{name}` has {} labels, and the limit is {NODE_SELECTOR_MAX}", labels.len());
            self.add(Problem::new(Code::E0106, message).help("give the nodes one label that replaces these labels"), at.clone());
        }
        for key in labels.keys().filter(|key| !is_label_key(key)) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not a label key", clip(key)));
            self.add_key(problem.help("use letters, digits, `-`, `_`, `.` and `/`"), join(&at, key));
        }
        self.placement_rules(name, component);
    }

    pub(super) fn spin(&mut self, name: &str, component: &Component) {
        let Some(spin) = &component.spin else { return };
        let mut wrong = |field: &str, fault: String, help: &str| {
            let problem = Problem::new(Code::E0106, format!("`spin.{field}` of component `{name}` {fault}"));
            self.add(problem.help(help), component_path(name, &format!("spin.{field}")));
        };
        let routes = spin.routes.iter().map(|route| ("routes", route)).chain(spin.self_routes.keys().map(|route| ("selfRoutes", route)));
        for (field, route) in routes.filter(|(_, route)| !route.starts_with('/') || route.len() > PATH_BYTES_MAX) {
            wrong(field, format!("has `{}`, which is not a route", clip(route)), "write it as in spin.toml: /users/:id/...");
        }
        for link in spin.self_routes.values().filter(|link| !component.links.http.contains_key(*link)) {
            wrong("selfRoutes", format!("names `{link}`, which is not in `links.http`"), "add the link, or correct the name");
        }
    }

    fn placement_rules(&mut self, name: &str, component: &Component) {
        let rules = &component.placement;
        let at = |field: &str| component_path(name, &format!("placement.{field}"));
        self.outside(at("priority"), rules.priority.to_string(), rules.priority <= PRIORITY_MAX, format!("0 to {PRIORITY_MAX}"));
        let domains = rules.domains();
        if let Some(index) = (0..domains.len()).find(|index| domains[..*index].contains(&domains[*index])) {
            let problem = Problem::new(Code::E0106, format!("`placement.spread` of component `{name}` has a duplicate entry"));
            self.add(problem.help("name each of node, zone and region at most once"), at(&format!("spread[{index}]")));
        }
        let lists =
            [("affinity", rules.affinity.len()), ("antiAffinity", rules.anti_affinity.len()), ("tolerations", rules.tolerations.len())];
        for (field, count) in lists.into_iter().filter(|(_, count)| *count > PLACEMENT_LIST_MAX) {
            let message = format!("`placement.{field}` of component `{name}` has {count} entries, and the limit is {PLACEMENT_LIST_MAX}");
            self.add(Problem::new(Code::E0106, message).help("group nodes with one label or taint instead"), at(field));
        }
        for (index, toleration) in rules.tolerations.iter().enumerate().filter(|(_, toleration)| !is_label_key(&toleration.key)) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not the key of a taint", clip(&toleration.key)));
            let help = "use letters, digits, `-`, `_`, `.` and `/`; for `--taint team=db` write {key: team, value: db}";
            self.add(problem.help(help), at(&format!("tolerations[{index}].key")));
        }
        let choices = [("spread", rules.spread.is_some()), ("affinity", !rules.affinity.is_empty()), ("regions", rules.regions.is_some())];
        for (field, _) in choices.into_iter().filter(|(_, is_set)| *is_set && component.scale == Scale::PerNode) {
            let message = format!("`placement.{field}` and `scale.perNode` of component `{name}` are mutually exclusive");
            self.add(
                Problem::new(Code::E0112, message).help("remove one: with an instance on every node there is no node to prefer"),
                at(field),
            );
        }
        if matches!(rules.regions, Some(Regions::Load | Regions::All)) && domains.contains(&Domain::Region) {
            let message = format!("`placement.regions` and `region` in `placement.spread` of component `{name}` are mutually exclusive");
            self.add(Problem::new(Code::E0112, message).help("remove one: both choose the regions of its instances"), at("regions"));
        }
    }

    pub(super) fn local_reads(&mut self, name: &str, component: &Component) {
        for (link, spec) in &component.links.store {
            let Some(age) = spec.max_age else { continue };
            let at = component_path(name, &format!("links.store.{link}.maxAge"));
            if spec.local_age_max().is_none() {
                let message = format!("`maxAge` of the link `{link}` of component `{name}` needs `reads: local`");
                self.add(
                    Problem::new(Code::E0112, message)
                        .help("add `reads: local`, or remove `maxAge`: other reads always see every acknowledged write"),
                    at,
                );
            } else {
                self.outside(at, age.to_string(), age >= LOCAL_AGE_MIN, format!("{LOCAL_AGE_MIN} or more"));
            }
        }
    }

    /// Whether `affinity` and `antiAffinity` name components that the app has, and agree. Another app may come later.
    pub(super) fn neighbors(&mut self, app: &App) {
        let (id, components) = (app.id(), &app.spec.components);
        let avoids = |one: &Name, other| {
            components
                .get(one)
                .is_some_and(|one| one.placement.anti_affinity.iter().take(PLACEMENT_LIST_MAX).any(|target| target.of(&id) == other))
        };
        for (name, component) in components {
            let own = id.component(name.clone());
            for (field, targets) in [("affinity", &component.placement.affinity), ("antiAffinity", &component.placement.anti_affinity)] {
                for (index, target) in targets.iter().enumerate().take(PLACEMENT_LIST_MAX) {
                    let other = target.of(&id);
                    let is_avoided = || avoids(name, other.clone()) || other.app == id && avoids(&other.component, own.clone());
                    let (code, fault, help) = if other.app == id && !components.contains_key(&other.component) {
                        let meant = near(other.component.as_str(), components.keys().map(Name::as_str));
                        let usual = || "write the name of a component of this app, or APP/COMPONENT".to_owned();
                        (
                            Code::E0106,
                            "and the app has no such component",
                            meant.map_or_else(usual, |name| format!("did you mean `{name}`?")),
                        )
                    } else if field == "affinity" && other == own {
                        (Code::E0106, "which is the component itself", "to keep its instances together write   spread: []".to_owned())
                    } else if field == "affinity" && is_avoided() {
                        (Code::E0112, "and `antiAffinity` keeps the two apart", "remove one of the two rules".to_owned())
                    } else {
                        continue;
                    };
                    let problem = Problem::new(code, format!("`placement.{field}` of component `{name}` names `{target}`, {fault}"));
                    self.add(problem.help(help), component_path(name.as_str(), &format!("placement.{field}[{index}]")));
                }
            }
        }
    }
}
