//! Replaces one app in a routing table. Must never read another app: a change costs what it changes.

use std::{cmp::Reverse, sync::Arc};

use model::{id::AppId, routing::path_pattern as pattern};
use rpds::RedBlackTreeMapSync;

use super::{AppTable, HostRoutes, Route, RoutingTable, TableRelease, issuer_of};

impl RoutingTable {
    /// An empty `part` removes the app.
    pub(super) fn replace_app(&mut self, app: &AppId, part: AppTable) {
        if let Some(before) = self.apps.get(app).cloned() {
            self.remove_app(app, &before);
        }
        if part != AppTable::default() {
            self.add_app(app, part);
        }
    }

    fn add_app(&mut self, app: &AppId, part: AppTable) {
        let with_tokens = || part.routes.iter().map(|route| &route.rule).filter(|rule| issuer_of(rule).is_some()).cloned().collect();
        let mut release = part.release.clone().map(|rule| TableRelease { rule, second: Self::default(), with_tokens: with_tokens() });
        for route in &part.routes {
            self.table_of(route, &mut release).change_host(&route.rule.host, |routes| routes.add(route));
            self.routes_with_headers += usize::from(!route.headers.is_empty());
        }
        for link in &part.links {
            self.table_of(link, &mut release).links.insert_mut(link.rule.component.clone(), link.clone());
        }
        for host in &part.acme_hosts {
            self.acme_hosts.insert_mut(host.clone(), self.acme_hosts.get(host).map_or(1, |routes| routes + 1));
        }
        if let Some(release) = release {
            release.rule.preview.iter().for_each(|token| self.previews.insert_mut(token.clone(), app.clone()));
            self.releases.insert_mut(app.clone(), release);
        }
        self.apps.insert_mut(app.clone(), Arc::new(part));
    }

    fn remove_app(&mut self, app: &AppId, part: &AppTable) {
        for route in &part.routes {
            self.change_host(&route.rule.host, |routes| routes.remove(route));
            self.routes_with_headers -= usize::from(!route.headers.is_empty());
        }
        for link in &part.links {
            self.links.remove_mut(&link.rule.component);
        }
        for host in &part.acme_hosts {
            match self.acme_hosts.get(host).copied() {
                Some(routes @ 2..) => self.acme_hosts.insert_mut(host.clone(), routes - 1),
                _ => _ = self.acme_hosts.remove_mut(host),
            }
        }
        if let Some(token) = part.release.as_ref().and_then(|rule| rule.preview.as_ref()) {
            self.previews.remove_mut(token);
        }
        self.releases.remove_mut(app);
        self.apps.remove_mut(app);
    }

    fn table_of<'t>(&'t mut self, route: &Route, release: &'t mut Option<TableRelease>) -> &'t mut Self {
        match release {
            Some(release) if release.second_revision() == route.rule.revision => &mut release.second,
            _ => self,
        }
    }

    /// A host without routes leaves the table.
    fn change_host(&mut self, host: &str, change: impl FnOnce(&mut HostRoutes)) {
        let (hosts, name) = match host.strip_prefix("*.") {
            _ if host == "*" => return change(&mut self.any),
            Some(suffix) => (&mut self.wildcard, suffix),
            None => (&mut self.exact, host),
        };
        let mut routes = hosts.get(name).cloned().unwrap_or_default();
        change(&mut routes);
        if routes.is_empty() {
            hosts.remove_mut(name);
        } else {
            hosts.insert_mut(name.into(), routes);
        }
    }
}

impl HostRoutes {
    fn add(&mut self, route: &Arc<Route>) {
        self.guarded.extend((route.guard().is_some() || route.rule.behind.is_some()).then(|| route.clone()));
        self.with_headers.extend((!route.headers.is_empty()).then(|| route.clone()));
        self.change_path(route, |routes| {
            let place = routes.partition_point(|known| known.rule.component.app <= route.rule.component.app);
            routes.insert(place, route.clone());
        });
    }

    fn remove(&mut self, route: &Arc<Route>) {
        self.guarded.retain(|known| !Arc::ptr_eq(known, route));
        self.with_headers.retain(|known| !Arc::ptr_eq(known, route));
        self.change_path(route, |routes| routes.retain(|known| !Arc::ptr_eq(known, route)));
    }

    /// Changes the routes that have the path of `route`.
    fn change_path(&mut self, route: &Route, change: impl FnOnce(&mut Vec<Arc<Route>>)) {
        let path = &route.rule.path;
        if route.rule.parameters {
            let order = |route: &Route| (Reverse(route.path_rank()), pattern::shape(&route.rule.path));
            let found = self.patterns.binary_search_by_key(&order(route), |routes| order(&routes[0]));
            let place = found.inspect_err(|place| self.patterns.insert(*place, Vec::new())).unwrap_or_else(|place| place);
            change(&mut self.patterns[place]);
            self.patterns.retain(|routes| !routes.is_empty());
        } else if route.rule.exact {
            change_entry(&mut self.exact, path, change);
        } else {
            let prefix = path.trim_end_matches('/');
            self.depth_max = self.depth_max.max(prefix.matches('/').count());
            change_entry(&mut self.prefix, prefix, change);
        }
    }
}

fn change_entry(paths: &mut RedBlackTreeMapSync<Box<str>, Vec<Arc<Route>>>, path: &str, change: impl FnOnce(&mut Vec<Arc<Route>>)) {
    let mut routes = paths.get(path).cloned().unwrap_or_default();
    change(&mut routes);
    if routes.is_empty() {
        paths.remove_mut(path);
    } else {
        paths.insert_mut(path.into(), routes);
    }
}
