//! `shoal why` in a cluster with several regions: where requests enter and are served, and why a region that asks has no instance.

use api::v1::{RegionTraffic, WhyAnswer, WhyState, WhyStep};
use model::{app::Component, frozen::ScaleV1, id::ObjectId, placement::RegionName};
use scheduler::{
    ObservedState,
    capacity::FreeCapacity,
    regions::{RegionMode, is_cut_off, open_nodes},
    workload::Workload,
};
use state::{AppRecord, State};

use super::{WhySubject, step};
use crate::views::{load::ClusterLoad, regions::region_traffic, state_view::StateView};

/// One component of the serving revision.
struct Explained<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    app: &'a AppRecord,
    workload: Workload<'a>,
    traffic: Vec<&'a RegionTraffic>,
}

pub fn add_regions(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject, load: &ClusterLoad) {
    let state = &view.state;
    let Some(app) = state.app(&subject.app).filter(|app| state.has_regions() && !state.is_job(app)) else { return };
    let Some(revision) = app.serving.and_then(|serving| state.revision(&app.id, serving)) else { return };
    let mut observed = view.observed.clone();
    load.add_to(state, &mut observed);
    let (traffic, parsed) = (region_traffic(state, &observed, load, &app.id), view.apps.get(revision));
    let mut steps = Vec::new();
    for workload in Workload::all(revision).filter(|one| subject.component.as_ref().is_none_or(|asked| *asked == one.spec.name)) {
        let traffic = traffic.iter().filter(|one| one.component == workload.id()).collect();
        let explained = Explained { state, observed: &observed, app, workload, traffic };
        steps.extend(explained.overview());
        steps.extend(state.regions().filter_map(|region| explained.missing_instance(region)));
        let component = parsed.as_ref().and_then(|app| app.spec.components.get(&workload.spec.name));
        steps.extend(component.into_iter().flat_map(|component| explained.local_reads(component)));
    }
    for region in state.regions().filter(|region| is_cut_off(state, &observed, region)) {
        let text = format!(
            "no worker of region {} reports: the region is down, or is disconnected and keeps serving its current instances",
            RegionName(region)
        );
        steps.push(WhyStep { help: Some("`shoal get nodes` shows since when".to_owned()), ..step("regions", WhyState::Warns, text) });
    }
    answer.steps.extend(steps);
}

impl Explained<'_> {
    fn overview(&self) -> Option<WhyStep> {
        let of_region = |one: &&RegionTraffic| {
            let RegionTraffic { entered, served, instances, .. } = one;
            let (region, noun) = (RegionName(&one.region), if *instances == 1 { "instance" } else { "instances" });
            match one.reports {
                true => format!("in {region} {entered}/s enter, {served}/s are served by {instances} {noun}"),
                false => format!("{region} has {instances} {noun} and does not report"),
            }
        };
        let regions: Vec<String> = self.traffic.iter().map(of_region).collect();
        (!regions.is_empty()).then(|| step("regions", WhyState::Passes, format!("{}: {}", self.workload.id(), regions.join("; "))))
    }

    /// Why `region` has no instance, if it asks for one or should have one anyway.
    fn missing_instance(&self, region: &str) -> Option<WhyStep> {
        let (id, mode, name) = (self.workload.id(), RegionMode::of(self.app, &self.workload), RegionName(region));
        let is_asked = self.observed.regions.get(&id).is_some_and(|demand| demand.contains_key(region));
        let has_one = self.traffic.iter().any(|one| one.region == region && one.instances > 0);
        if has_one || !is_asked && mode != RegionMode::All || is_cut_off(self.state, self.observed, region) {
            return None;
        }
        let ask = format!("to run an instance there, write   placement: {{regions: load}}   in component `{}`", id.component);
        let (state, cause, help) = match mode {
            RegionMode::Stay(reason) => (WhyState::Passes, format!("it does not follow the load, as {reason}"), Some(ask)),
            RegionMode::Any => (WhyState::Passes, "its `placement` or `scale` does not follow the load".to_owned(), None),
            RegionMode::Load | RegionMode::All => {
                let (cause, help) = self.obstacle(region);
                (WhyState::Warns, cause, help)
            }
        };
        Some(WhyStep { help, ..step("regions", state, format!("{id} has no instance in region {name}, so requests leave it: {cause}")) })
    }

    fn obstacle(&self, region: &str) -> (String, Option<String>) {
        let (name, capacity) = (&self.workload.spec.name, FreeCapacity::of(self.state, self.observed));
        let nodes: Vec<_> = open_nodes(self.state, self.observed, self.workload, region).collect();
        let (field, most) = match self.app.scale.get(name) {
            Some(ScaleV1::Auto { max, .. }) => ("max", *max),
            _ => ("replicas", self.app.replicas.get(name).copied().unwrap_or_default()),
        };
        let with_instances = self.traffic.iter().filter(|one| one.instances > 0).count();
        let (cause, help) = match () {
            () if nodes.is_empty() => ("its nodes are cordoned, or `nodeSelector` or a taint rules them out".to_owned(), None),
            () if self.workload.revision.frozen.volume(name).is_some() => ("its Volume allows only one instance".to_owned(), None),
            () if with_instances >= most as usize => (
                format!("`scale.{field}` of {most} is less than its regions need"),
                Some(format!("raise `scale.{field}` of component `{name}`")),
            ),
            () if !nodes.iter().any(|node| capacity.free_for(node.id, &self.workload).covers(self.workload.need)) => {
                ("no node there has capacity for it".to_owned(), Some(format!("join a worker {}", RegionName(region).flag())))
            }
            () if !self.workload.revision.frozen.rebalances(name) => ("with `rebalance: false` no instance moves there".to_owned(), None),
            () => (
                "no instance has started there yet".to_owned(),
                Some("`shoal events` shows whether an instance is starting or has failed".to_owned()),
            ),
        };
        (cause, help)
    }

    /// Where `reads: local` does not keep reads in their region.
    fn local_reads(&self, component: &Component) -> Vec<WhyStep> {
        let id = self.workload.id();
        let has_server = |region: &str| self.state.servers().any(|server| server.locality.region == region);
        let mut steps = Vec::new();
        for (name, link) in component.links.store.iter().filter(|(_, link)| link.local_age_max().is_some()) {
            let store = self.state.store(&ObjectId { namespace: id.app.namespace.clone(), name: link.to.clone() });
            if store.is_some_and(|store| store.provider.is_some()) {
                let text = format!(
                    "the link `{name}` of {id} has `reads: local`, but the Store `{}` is in a database, which answers every read",
                    link.to
                );
                steps.push(step("reads", WhyState::Warns, text));
                continue;
            }
            for region in self.traffic.iter().filter(|one| one.instances > 0 && !has_server(&one.region)).map(|one| RegionName(&one.region))
            {
                let text =
                    format!("the link `{name}` of {id} has `reads: local`, but region {region} has no server, so its reads leave it");
                steps.push(WhyStep { help: Some(format!("join a server {}", region.flag())), ..step("reads", WhyState::Warns, text) });
            }
        }
        steps
    }
}
