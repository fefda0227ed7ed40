//! The preview of an apply: compares the state before and after it.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::{Change, CompileNeed, ObjectAnswer, Outcome, PlanAnswer, PlannedFile, PlannedObject, PlannedPlacement, Waiting};
use model::{
    app::App,
    difference,
    id::{AppId, ComponentId, Digest, InstanceId, NodeId, PlacementId, RevisionNumber},
    placement::Constraints,
    scale::Scale,
};
use scheduler::{ObservedState, pending::PendingReason};
use state::{
    AppRecord, Applied, DeployOutcome, State,
    command::{PlacementPhase, Plan, PlanStep},
};

pub use crate::admission::parse_revision::ParseRevision;
use crate::admission::{
    connection_bounds,
    documents::{StoredArtifacts, ValidatedApp},
    permissions,
};

pub fn object_answers(applied: &[Applied], state: &State, urls: impl Fn(&AppId) -> Vec<String>) -> Vec<ObjectAnswer> {
    let answer = |applied: &Applied| {
        let (app, revision, version, outcome) = match applied {
            Applied::Deployed { app, revision, version, outcome } => (app, *revision, *version, outcome_of(*outcome)),
            Applied::Undone { app, revision, version, .. } => (app, *revision, *version, Outcome::Changed),
            _ => return None,
        };
        Some(ObjectAnswer {
            app: app.clone(),
            outcome,
            revision,
            version,
            is_job: state.app(app).is_some_and(|record| state.is_job(record)),
            urls: urls(app),
            warnings: Vec::new(),
        })
    };
    applied.iter().filter_map(answer).collect()
}

fn outcome_of(outcome: DeployOutcome) -> Outcome {
    match outcome {
        DeployOutcome::Created => Outcome::Created,
        DeployOutcome::Revised | DeployOutcome::Retried => Outcome::Changed,
        DeployOutcome::Adjusted => Outcome::Scaled,
        DeployOutcome::Unchanged | DeployOutcome::Readmitted => Outcome::Unchanged,
    }
}

pub type DescribeWaiting<'a> = &'a (dyn Fn(InstanceId, &PendingReason) -> Waiting + Sync);

#[derive(Clone, Copy)]
pub struct PlanContext<'a> {
    pub before: &'a State,
    /// Before the scheduler's plan is applied.
    pub after: &'a State,
    pub waiting: DescribeWaiting<'a>,
    pub observed: &'a ObservedState,
    /// Includes the artifacts of replaced components.
    pub stored: &'a StoredArtifacts,
    pub parsed: ParseRevision<'a>,
}

/// The preview for `checked`, from the dry run (`applied`) and the scheduler's `plan`.
pub fn plan_answer(context: PlanContext<'_>, checked: &[ValidatedApp], applied: &[Applied], plan: &Plan) -> PlanAnswer {
    let PlanContext { before, after, waiting, observed, stored, parsed } = context;
    let mut objects = Vec::new();
    let deployed = applied.iter().filter_map(|applied| match applied {
        Applied::Deployed { app, revision, outcome, .. } => Some((app, revision, outcome)),
        _ => None,
    });
    for ((app, revision, outcome), checked) in deployed.zip(checked) {
        let record = before.app(app);
        let current = record.and_then(|record| desired_app(parsed, before, record));
        let mut wanted = checked.app.clone();
        wanted.metadata.resource_version = None;
        set_scale(&mut wanted, after.app(app));
        objects.push(PlannedObject {
            is_job: wanted.spec.job.is_some(),
            app: app.clone(),
            outcome: outcome_of(*outcome),
            version: record.map(|record| record.version).unwrap_or_default(),
            revision: *revision,
            changes: difference::app_changes(current.as_ref(), Some(&wanted)).into_iter().map(Change::from).collect(),
            placements: placements(after, app, plan),
            stops: stopped_instances(before, app, plan, record.is_some_and(|record| record.wanted != *revision)),
            compile: artifacts_to_compile(before, stored, observed, checked),
            files: files(stored, checked),
            permissions: permissions::changes(stored, current.as_ref(), checked),
            connections: connection_bounds::of_app(&wanted),
            warnings: Vec::new(),
        });
    }
    // The scheduler plans all apps. The answer has only the requested ones.
    let asked: BTreeSet<AppId> = checked.iter().map(|one| one.app.id()).collect();
    let waits = plan.steps.iter().filter_map(|step| match step {
        PlanStep::MarkPending { instance, .. } | PlanStep::MarkPendingFor { instance, .. } if asked.contains(&instance.component.app) => {
            Some(&instance.component.app)
        }
        _ => None,
    });
    let waits = waits.collect::<BTreeSet<_>>().into_iter().flat_map(|app| scheduler::unplaced_instances(after, observed, app));
    let waits = waits.map(|(instance, reason)| waiting(instance, &reason)).collect();
    PlanAnswer { index: before.index(), objects, values: Vec::new(), waits, effects: Vec::new() }
}

fn set_scale(app: &mut App, record: Option<&AppRecord>) {
    for (name, component) in &mut app.spec.components {
        let scale = record.and_then(|record| record.scale.get(name));
        component.scale = scale.map_or(Scale::PerNode, |scale| scale.shown(component.resources.max_in_flight));
    }
}

/// The desired revision with the current scale.
fn desired_app(parsed: ParseRevision<'_>, state: &State, record: &AppRecord) -> Option<App> {
    let mut app = App::clone(parsed(state.revision(&record.id, record.wanted)?)?.as_ref());
    set_scale(&mut app, Some(record));
    app.metadata.protected = record.protected;
    Some(app)
}

fn placements(state: &State, app: &AppId, plan: &Plan) -> Vec<PlannedPlacement> {
    let size = |instance: &InstanceId| state.app(app).and_then(|record| record.scaled_replicas(instance.component.component.as_str()));
    let stopped = stopped_placements(plan);
    // The instances of another revision stop after the switch.
    let mut here: BTreeMap<(&ComponentId, RevisionNumber, NodeId), u32> = BTreeMap::new();
    let running = state.placements_of(app).filter(|placement| placement.should_run() && !stopped.contains(&placement.id));
    running.for_each(|placement| *here.entry((&placement.instance.component, placement.revision, placement.node)).or_default() += 1);
    let placed = plan.steps.iter().filter_map(PlanStep::placed).filter(|(instance, ..)| instance.component.app == *app);
    let placed = placed.map(|(instance, revision, node)| {
        let here = here.entry((&instance.component, revision, node)).or_default();
        *here += 1;
        let rules =
            state.revision(app, revision).map_or(Constraints::none(), |revision| revision.frozen.placement(&instance.component.component));
        let reason = scheduler::placement::reason(rules, size(instance), state.worker_count(), *here);
        let node = state.node(node).map(|node| node.name.clone()).unwrap_or_default();
        PlannedPlacement { instance: instance.clone(), node, reason }
    });
    placed.collect()
}

fn stopped_placements(plan: &Plan) -> BTreeSet<PlacementId> {
    let stopped = plan.steps.iter().filter_map(|step| match step {
        PlanStep::Stop { placement, .. } | PlanStep::StopFor { placement, .. } => Some(*placement),
        _ => None,
    });
    stopped.collect()
}

/// The instances that stop: now, and, with a new revision, after it serves.
fn stopped_instances(state: &State, app: &AppId, plan: &Plan, revised: bool) -> Vec<model::id::InstanceId> {
    let stopped = stopped_placements(plan);
    let placements = state.placements_of(app).filter(|placement| placement.should_run() && (revised || stopped.contains(&placement.id)));
    placements.filter(|placement| !state.is_standby(placement)).map(|placement| placement.instance.clone()).collect()
}

/// Artifacts that no node has compiled yet.
fn artifacts_to_compile(state: &State, stored: &StoredArtifacts, observed: &ObservedState, checked: &ValidatedApp) -> Vec<CompileNeed> {
    let running: BTreeSet<Digest> = state
        .placements()
        .filter(|placement| *observed.phase(placement) == PlacementPhase::Ready)
        .filter_map(|placement| {
            let component = &placement.instance.component;
            let revision = state.revision(&component.app, placement.revision)?;
            revision.component(component.component.as_str()).map(|spec| spec.digest)
        })
        .collect();
    let needs = checked.app.spec.components.iter().filter_map(|(name, component)| {
        let digest = component.source.digest().filter(|_| component.digest().is_some_and(|code| !running.contains(&code)))?;
        let inspection = checked.inspections.iter().find(|(known, _)| known == name).and_then(|(_, facts)| facts.as_deref()?.as_ref().ok());
        let known = stored.sizes.get(&digest).copied();
        let size = known.or(inspection.map(|facts| facts.size));
        let need = CompileNeed { component: name.clone(), digest, size, stored: known.is_some() };
        (!inspection.is_some_and(|facts| facts.is_site())).then_some(need)
    });
    needs.collect()
}

/// A site counts as the one file `/`.
fn files(stored: &StoredArtifacts, checked: &ValidatedApp) -> Vec<PlannedFile> {
    let components = checked.app.spec.components.iter();
    let files = components.flat_map(|(name, component)| component.files.iter().map(move |file| (name, file)));
    let planned = files.filter_map(|(name, file)| {
        let digest = file.source.digest()?;
        let known = stored.sizes.get(&digest).copied();
        let declared = checked.declared_sizes.iter().find(|(known, _)| *known == digest).map(|(_, size)| *size);
        Some(PlannedFile { component: name.clone(), to: file.to.clone(), digest, size: known.or(declared), stored: known.is_some() })
    });
    let sites = checked.inspections.iter().filter_map(|(name, facts)| {
        let site = facts.as_deref()?.as_ref().ok().filter(|facts| facts.is_site())?;
        let stored = stored.sizes.contains_key(&site.digest);
        Some(PlannedFile { component: name.clone(), to: "/".to_owned(), digest: site.digest, size: Some(site.size), stored })
    });
    planned.chain(sites).collect()
}

#[cfg(test)]
mod tests {
    use model::{frozen::ScaleV1, id::Name};
    use state::command::{Change, SetScale};

    use super::*;
    use crate::views::fixture;

    #[test]
    fn reason_counts_instances_of_planned_revision() {
        let mut state = fixture::founded();
        fixture::join(&mut state, fixture::worker("two", 3, state::command::SCHEMA));
        fixture::apply(&mut state, fixture::deploy("hello", "env: {}"));
        let app: AppId = "hello".parse().expect("an id");
        let web: Name = "web".parse().expect("a name");
        let scale = SetScale { app: app.clone(), scale: [(web, ScaleV1::Fixed { instances: 2 })].into() };
        fixture::apply(&mut state, fixture::user_command(Change::SetScale(scale)));
        fixture::apply_plan(&mut state);
        let running = state.placements_of(&app).next().expect("two instances of r1");
        let place = PlanStep::Place { instance: running.instance.clone(), revision: RevisionNumber(2), node: running.node };
        let plan = Plan { at: running.at, based_on: state.index(), steps: vec![place] };
        assert_eq!(placements(&state, &app, &plan)[0].reason, "spread: 1 of 2 here");
    }
}
