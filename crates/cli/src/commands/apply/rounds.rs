//! Writes the documents of an apply in the rounds that [`Order`] decides, and waits for the Jobs between them.

use std::collections::BTreeSet;

use api::v1::{ApplyAnswer, Direction, Outcome as Written, PlanAnswer, PlanRequest};
use model::{
    Code,
    id::{AppId, Index},
    problem::Problem,
};

use super::{
    super::route_handover::{have_colliding_routes, wanted_revision},
    ApplyArgs, Exits, empty_answer,
    order::{Order, is_job},
    submit,
};
use crate::{
    commands::{data::announce, job},
    failure::{Exit, Failure},
    input::{desired_objects::DesiredObjects, sources},
    session::Session,
};

/// What the rounds have achieved.
pub(super) struct Applied {
    pub(super) answer: ApplyAnswer,
    /// The results of the Jobs for which an App has waited.
    pub(super) exits: Exits,
    /// The Apps and Jobs that were not written, because such a Job has not succeeded.
    pub(super) withheld: Vec<AppId>,
}

pub(super) async fn write(args: &ApplyArgs, desired: &DesiredObjects, session: &Session) -> Result<Applied, Failure> {
    sources::upload(&desired.artifacts, session).await?;
    let order = order(desired, session).await?;
    let (awaited, mut succeeded) = (order.awaited(), BTreeSet::new());
    let mut unwritten: BTreeSet<usize> = (0..desired.canonical.len()).collect();
    let mut applied = Applied { answer: empty_answer(), exits: Exits::new(), withheld: Vec::new() };
    let mut round = order.next(&unwritten, &succeeded);
    loop {
        let answer = submit(args, desired, &round, session).await?;
        unwritten.retain(|number| round.binary_search(number).is_err());
        for number in round.iter().filter(|number| awaited.contains(number)) {
            let Some(object) = answer.objects.iter().find(|object| object.app == order.ids[number]) else { continue };
            session.terminal.hint(format!("waiting for job/{}, before the apps of its directory are applied", object.app));
            let exit = job::applied::wait(object, &answer, args.timeout, session).await?;
            applied.exits.insert(object.app.clone(), exit);
            succeeded.extend((exit == Exit::Done).then_some(*number));
        }
        super::merge(&mut applied.answer, answer);
        round = order.next(&unwritten, &succeeded);
        if round.is_empty() {
            break;
        }
    }
    for (number, id) in order.ids.iter().filter(|(number, id)| unwritten.contains(number) && !desired.replaced.contains(id)) {
        let kind = if is_job(&desired.canonical[*number]) { "job" } else { "app" };
        let failed = order.blockers(*number, &succeeded).into_iter().filter(|job| !unwritten.contains(job));
        let jobs: Vec<_> = failed.map(|job| format!("job/{}", order.ids[&job])).collect();
        session.terminal.eprint(format!("{kind}/{id} was not applied: it waits for the success of {}; apply again then", jobs.join(", ")));
        applied.withheld.push(id.clone());
    }
    Ok(applied)
}

/// Asks the server only if the apply has both Jobs and Apps. That also finds the mistakes of an App before a migration has run.
async fn order<'a>(desired: &'a DesiredObjects, session: &Session) -> Result<Order<'a>, Failure> {
    let mut order = Order::new(&desired.canonical, &desired.replaced);
    let jobs = order.ids.keys().filter(|number| is_job(&desired.canonical[**number])).count();
    if jobs == 0 || jobs == order.ids.len() {
        return Ok(order);
    }
    let request = PlanRequest {
        documents: desired.canonical.clone(),
        expect: desired.expected_version,
        // They are uploaded.
        artifacts: Vec::new(),
        signatures: desired.signatures.found.clone(),
        defaults: desired.defaults(),
    };
    let client = session.client().await?;
    let plan = client.plan(&request).await.map_err(|error| desired.failure(error))?;
    let mut started: BTreeSet<AppId> = plan.effects.iter().filter_map(|effect| effect.run_of().cloned()).collect();
    // The run that an earlier apply has started may not have ended.
    for job in plan.objects.iter().filter(|object| object.is_job && object.version != Index(0)) {
        if !started.contains(&job.app) && job::applied::is_unfinished(&client.job(&job.app).await?) {
            started.insert(job.app.clone());
        }
    }
    if !started.is_empty() {
        keep_moved_routes_together(&mut order, desired, session).await?;
    }
    let values = plan.values.iter().filter(|value| value.outcome != Written::Unchanged).filter_map(|value| value.name.rsplit('/').next());
    let readers = order.naming(&values.collect());
    let changed = plan.objects.iter().filter(|object| object.outcome != Written::Unchanged || readers.contains(&object.app));
    let changed = changed.filter(|object| !desired.replaced.contains(&object.app));
    order.wait_for(&started, &changed.map(|object| object.app.clone()).collect(), &desired.directories);
    // Otherwise an App would be refused only after the Jobs have run.
    if !order.awaited().is_empty() && !session.terminal.interactive {
        if !desired.accept_permissions {
            refuse_gained_permissions(&plan)?;
        }
        if desired.confirm_data_changes {
            refuse_losses(&plan, session).await?;
        }
    }
    Ok(order)
}

async fn keep_moved_routes_together(order: &mut Order<'_>, desired: &DesiredObjects, session: &Session) -> Result<(), Failure> {
    let declared = || desired.documents.apps.iter().map(|loaded| &loaded.app).filter(|app| app.routes().next().is_some());
    for namespace in declared().map(|app| &app.metadata.namespace).collect::<BTreeSet<_>>() {
        for old in session.client().await?.apps(Some(namespace)).await?.items.iter().filter_map(wanted_revision) {
            declared().filter(|new| have_colliding_routes(&old, new)).for_each(|new| order.keep_together([&old.id(), &new.id()]));
        }
    }
    Ok(())
}

async fn refuse_losses(plan: &PlanAnswer, session: &Session) -> Result<(), Failure> {
    let warnings = plan.objects.iter().flat_map(|object| &object.warnings).chain(plan.values.iter().flat_map(|value| &value.warnings));
    let Some(loss) = announce::first_loss(&warnings.collect::<Vec<_>>(), &plan.effects, session).await else { return Ok(()) };
    let message = format!("nothing was changed: there is no terminal to confirm this: {loss}");
    Err(Failure::from_problem(Problem::new(Code::E0433, message).help("`shoal plan` lists the changes; confirm with --yes")))
}

fn refuse_gained_permissions(plan: &PlanAnswer) -> Result<(), Failure> {
    let mut changes = plan
        .objects
        .iter()
        .filter(|object| object.version != Index(0))
        .flat_map(|object| object.permissions.iter().map(move |change| (object, change)));
    let Some((object, change)) = changes.find(|(_, change)| change.direction == Direction::Gained) else { return Ok(()) };
    let problem =
        Problem::new(Code::E0211, format!("component `{}` of {} would gain a permission: {}", change.component, object.app, change.what));
    Err(Failure::from_problem(problem.help("`shoal plan` lists the permissions; to accept them, add --accept-permissions")))
}
