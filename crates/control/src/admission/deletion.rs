//! The preview of a deletion: its order, and the protections that the remaining apps lose.

use std::collections::BTreeSet;

use api::v1::{DeletionPlan, PlannedDeletion};
use model::id::AppId;
use state::State;

use crate::admission::protections;

pub fn plan(state: &State, mut apps: Vec<AppId>) -> DeletionPlan {
    scheduler::deletion::sort_callers_first(state, &mut apps);
    let lost = protections::between_apps(state, &apps.iter().collect(), &[]);
    let planned = |app: AppId| {
        let routed = state.app(&app).and_then(|record| state.revision(&app, record.routed_revision()?));
        let components = routed.into_iter().flat_map(|revision| &revision.frozen.spec.components);
        let hosts: BTreeSet<&String> = components.flat_map(|component| &component.routes).map(|route| &route.host).collect();
        let effects = lost.iter().filter(|(host, _)| hosts.contains(host)).map(|(_, effect)| effect.clone()).collect();
        PlannedDeletion { app, effects }
    };
    DeletionPlan { apps: apps.into_iter().map(planned).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::fixture;

    fn planned(deployed: &[(&str, &str)], deleted: &str) -> Vec<String> {
        let mut state = fixture::founded();
        for (name, fields) in deployed {
            fixture::apply(&mut state, fixture::deploy(name, fields));
            fixture::apply_plan(&mut state);
        }
        let plan = plan(&state, deleted.split(' ').map(|name| name.parse().unwrap()).collect());
        let shown = |one: PlannedDeletion| one.effects.iter().fold(one.app.to_string(), |text, effect| format!("{text}: {effect}"));
        plan.apps.into_iter().map(shown).collect()
    }

    #[test]
    fn callers_come_first() {
        let deployed =
            [("db", "routes: []"), ("api", "links: {http: {db: {to: db/web}}}"), ("front", "links: {http: {api: {to: api/web}}}")];
        assert_eq!(planned(&deployed, "db api front"), ["front", "api", "db"]);
        assert_eq!(planned(&deployed, "db none front"), ["db", "none", "front"]);
    }

    #[test]
    fn names_what_the_remaining_routes_lose() {
        let deployed = [
            ("site", "routes: [{host: a.test, tls: auto}]"),
            ("api", "routes: [{host: a.test, path: /api}]"),
            ("other", "routes: [{host: b.test, tls: auto}]"),
        ];
        assert_eq!(planned(&deployed, "site other"), ["site: the route a.test/api loses the protection of `tls`", "other"]);
        assert_eq!(planned(&deployed, "site api"), ["site", "api"]);
        assert_eq!(planned(&deployed, "api"), ["api"]);
    }
}
