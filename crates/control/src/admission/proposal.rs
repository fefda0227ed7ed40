//! Atomic change requests: a dry run on the state produces the commands to write, or all problems.

mod route_handover;

use std::collections::BTreeSet;

use api::v1::ErrorDetail;
use model::{
    Code,
    id::{Index, Name, RevisionNumber, Timestamp},
    problem::Problem,
};
use state::{
    Applied, Command, DeployOutcome, PutOutcome, Refused, State,
    command::{Change, CommandV1, Deploy, DeployScaled, PutLimits, RecordIntent, UserCommand},
};

use crate::{
    admission::{caller::Caller, storage_memory, volumes},
    version_gate,
};

/// Commands that are written together or not at all.
#[derive(Debug, Clone)]
pub struct ChangeRequest {
    commands: Vec<UserCommand>,
    /// The document index of each command. `None`: the command index.
    documents: Option<Vec<usize>>,
    /// The desired revision of each app when its permissions were checked.
    expected_revisions: Option<Vec<Option<RevisionNumber>>>,
    /// The state from which a Cluster or a Namespace has its omitted settings.
    read_at: Option<Index>,
    /// The namespace of the caller's token.
    bound_namespace: Option<Name>,
}

impl ChangeRequest {
    /// A request with one change. `claimed` is the name that the client sent.
    pub fn change(caller: &Caller, claimed: &str, at: Timestamp, change: Change) -> Self {
        Self::changes(caller, claimed, at, vec![change])
    }

    pub fn changes(caller: &Caller, claimed: &str, at: Timestamp, changes: Vec<Change>) -> Self {
        let by = caller.audit_name(claimed);
        let keyed = changes.len() > 1;
        let commands = changes.into_iter().enumerate().map(|(number, change)| UserCommand {
            at,
            by: by.clone(),
            token: caller.token.clone(),
            from: caller.source_address.clone(),
            // Idempotency is recorded per command.
            key: caller.idempotency_key.as_ref().map(|key| if keyed { format!("{key}/{number}") } else { key.clone() }),
            change,
        });
        Self {
            commands: commands.collect(),
            documents: None,
            expected_revisions: None,
            read_at: None,
            bound_namespace: caller.principal.namespace.clone(),
        }
    }

    /// Records the intent of an action outside the state. Has no idempotency key: the change that follows uses it.
    pub fn intent(caller: &Caller, at: Timestamp, witness: RecordIntent) -> Self {
        let mut request = Self::change(caller, "", at, Change::RecordIntent(witness));
        request.commands.iter_mut().for_each(|command| command.key = None);
        request
    }

    /// Changes with the index of their document.
    pub fn from_documents(caller: &Caller, claimed: &str, at: Timestamp, changes: Vec<(usize, Change)>) -> Self {
        let (documents, changes): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
        let mut request = Self::changes(caller, claimed, at, changes);
        for (command, document) in request.commands.iter_mut().zip(&documents) {
            // Unchanged objects are left out, so the key contains the document index and not the command index.
            command.key = caller.idempotency_key.as_ref().map(|key| format!("{key}/{document}"));
        }
        Self { documents: Some(documents), ..request }
    }

    /// Estimated size in the log.
    pub fn log_bytes(&self) -> usize {
        let size = |change: &Change| match change {
            // The canonical JSON and the frozen spec.
            Change::Deploy(deploy) | Change::DeployScaled(DeployScaled { deploy, .. }) => 2 * deploy.frozen.canonical.len(),
            Change::PutConfig(put) => put.data.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Change::PutSecret(put) => put.sealed.0.len(),
            // All others have only names and numbers.
            _ => 256,
        };
        self.commands.iter().map(|command| size(&command.change)).sum()
    }

    fn document(&self, number: usize) -> usize {
        self.documents.as_ref().and_then(|documents| documents.get(number)).copied().unwrap_or(number)
    }

    /// The documents that were applied before under the same idempotency key. A retry gets the recorded result, even if
    /// the object has changed since.
    pub fn applied_documents(&self, state: &State) -> BTreeSet<usize> {
        let first = first_applied(state, self);
        let is_done = |command: &UserCommand| {
            state.was_applied(command) || first.is_some_and(|first| superseded_secret(state, command, first).is_some())
        };
        let done = self.commands.iter().enumerate().filter(|(_, command)| is_done(command));
        done.map(|(number, _)| self.document(number)).collect()
    }

    /// Rejects the request if the desired revision of an app is no longer the one in `held`.
    pub fn expecting_revisions(self, held: Option<Vec<Option<RevisionNumber>>>) -> Self {
        Self { expected_revisions: held, ..self }
    }

    /// Rejects the request if its Cluster or one of its Namespaces has changed after `index`. An expected version in the command
    /// would make a retry under the same idempotency key another request.
    pub fn read_at(self, index: Index) -> Self {
        Self { read_at: Some(index), ..self }
    }
}

/// One result per command, in order.
#[derive(Debug, Clone)]
pub struct WriteOutcome {
    /// The last written entry, or the index of the state if nothing was written.
    pub index: Index,
    pub applied: Vec<Applied>,
}

/// The result of a dry run.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// Without history.
    pub state: State,
    /// Empty if the request changes nothing.
    pub commands: Vec<Command>,
    pub applied: Vec<Applied>,
    /// The document index, and the index in `commands`. `None` if the command needs no write.
    command_indices: Vec<(usize, Option<usize>)>,
    bound_namespace: Option<Name>,
}

/// Maps the results of the commands of a [`Proposal`] back to the request.
#[derive(Debug, Clone)]
pub struct PendingReply {
    applied: Vec<Applied>,
    command_indices: Vec<(usize, Option<usize>)>,
    bound_namespace: Option<Name>,
}

impl Proposal {
    pub fn into_parts(self) -> (State, Vec<Command>, PendingReply) {
        (
            self.state,
            self.commands,
            PendingReply { applied: self.applied, command_indices: self.command_indices, bound_namespace: self.bound_namespace },
        )
    }

    /// Whether only some commands need a write.
    pub fn is_partial(&self) -> bool {
        !self.commands.is_empty() && self.command_indices.iter().any(|(_, place)| place.is_none())
    }
}

/// Applies `request` to a copy of `state`.
///
/// # Errors
/// All problems with the indices of their documents. One problem rejects the whole request.
pub fn prepare(state: &State, request: &ChangeRequest) -> Result<Proposal, Vec<(usize, Problem)>> {
    if let Some(problem) =
        version_gate::pause(state).filter(|_| !request.commands.iter().all(|user| version_gate::passes_pause(&user.change)))
    {
        return Err(vec![(0, problem)]);
    }
    let mut problems = [revision_conflicts(state, request), setting_conflicts(state, request)].concat();
    let first = first_applied(state, request);
    let mut trial = DryRun { state: state.dry_run(), commands: Vec::new() };
    let count = request.commands.len();
    let mut parts: Vec<Option<(Applied, Option<usize>)>> = vec![None; count];
    let mut tried = vec![false; count];
    let mut refused_parts = BTreeSet::new();
    let mut open: Vec<usize> = (0..count).rev().collect();
    while let Some(number) = open.pop() {
        if parts[number].is_some() || refused_parts.contains(&number) {
            continue;
        }
        let user = &request.commands[number];
        if let Some(applied) = first.and_then(|first| superseded_secret(state, user, first)) {
            parts[number] = Some((applied, None));
            continue;
        }
        tried[number] = true;
        match trial.apply(user) {
            Ok(part) => parts[number] = Some(part),
            Err(refused) => match later_route_owner(request, &refused, &tried) {
                // A route can move between two apps of one request. The app that releases it must be applied first.
                Some(owner) => open.extend([number, owner]),
                None => {
                    refused_parts.insert(number);
                    problems.push((request.document(number), redact_refusal(&refused, request.bound_namespace.as_ref())));
                }
            },
        }
    }
    if problems.is_empty() {
        let changes = request.commands.iter().enumerate().map(|(number, user)| (request.document(number), &user.change));
        problems.extend(storage_memory::problem(state, &trial.state, changes.clone()));
        problems.extend(changes.clone().filter_map(|(document, change)| Some((document, volumes::problem(&trial.state, change)?))));
        problems.extend(changes.filter_map(|(document, change)| {
            let is_in_request = |app: &_| request.commands.iter().any(|user| user.change.app() == Some(app));
            Some((document, route_handover::problem(state, &trial.state, change.app()?, is_in_request)?))
        }));
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let (applied, mut places): (Vec<Applied>, Vec<Option<usize>>) = parts.into_iter().flatten().unzip();
    if applied.iter().all(is_unchanged) {
        trial.commands.clear();
        places.fill(None);
    }
    let places = places.into_iter().enumerate().map(|(number, place)| (request.document(number), place)).collect();
    Ok(Proposal {
        state: trial.state,
        commands: trial.commands,
        applied,
        command_indices: places,
        bound_namespace: request.bound_namespace.clone(),
    })
}

/// A copy of the state and the commands applied to it.
struct DryRun {
    state: State,
    commands: Vec<Command>,
}

impl DryRun {
    /// Applies `user`. Returns the index of its command, or `None` if it needs no write.
    fn apply(&mut self, user: &UserCommand) -> Result<(Applied, Option<usize>), Refused> {
        let command = Command::V1(CommandV1::User(user.clone()));
        let mut after = self.state.clone();
        let applied = after.apply(after.index().next(), &command)?;
        refuse_quota_of_runs(&self.state, &after, user)?;
        // With an idempotency key, an unchanged object is written too. A retry then gets the recorded result and does
        // not overwrite later changes.
        if is_unchanged(&applied) && user.key.is_none() {
            return Ok((applied, None));
        }
        self.state = after;
        self.commands.push(command);
        Ok((applied, Some(self.commands.len() - 1)))
    }
}

/// `apply` lets a service have the quota of all runs. Those of a higher priority keep theirs.
fn refuse_quota_of_runs(before: &State, after: &State, user: &UserCommand) -> Result<(), Refused> {
    let app = user
        .change
        .app()
        .and_then(|app| after.app(app))
        .filter(|app| !app.is_deleting && !after.is_job(app) && before.jobs().next().is_some());
    let found = app.and_then(|app| Some((app, before.quota_violation(app, after.revision(&app.id, app.wanted)?)?)));
    found.map_or(Ok(()), |(app, violation)| Err(Refused::PolicyViolated { app: app.id.clone(), component: None, violation }))
}

/// A command that is not applied yet and changes the app that holds the route in `refused`.
fn later_route_owner(request: &ChangeRequest, refused: &Refused, tried: &[bool]) -> Option<usize> {
    let Refused::RouteCollision(at) = refused else { return None };
    (0..tried.len()).find(|number| !tried[*number] && request.commands[*number].change.app() == Some(&at.owner.app))
}

/// The problem as a caller bound to `only` may see it: without names from other namespaces.
fn redact_refusal(refused: &Refused, only: Option<&Name>) -> Problem {
    let problem = refused.problem();
    let is_foreign = |namespace: &Name| only.is_some_and(|only| only != namespace);
    let (message, label, help) = match refused {
        Refused::HostTaken(at) if is_foreign(&at.holder) => {
            let message = format!("deploying `{}`: its host `{}` is held by another namespace", at.component, at.host);
            (message, "held by another namespace", problem.help)
        }
        Refused::RouteCollision(at) if is_foreign(&at.owner.app.namespace) => {
            let message = format!("deploying `{}`: its route `{}{}` belongs to another namespace", at.component, at.host, at.path);
            let help = "choose another host".to_owned();
            (message, "belongs to another namespace", help)
        }
        Refused::CertificateConflict(at) if is_foreign(&at.namespace) => {
            let app = &at.app;
            let host = &at.host;
            let wanted = &at.wanted;
            let why = "because it uses a certificate from another namespace";
            (format!("deploying `{app}`: the host `{host}` cannot have the certificate of the Secret `{wanted}`, {why}"), "", problem.help)
        }
        _ => return problem,
    };
    Problem { message, label: label.to_owned(), help, ..problem }
}

fn is_unchanged(applied: &Applied) -> bool {
    matches!(
        applied,
        Applied::Deployed { outcome: DeployOutcome::Unchanged, .. }
            | Applied::Put { outcome: PutOutcome::Unchanged, .. }
            | Applied::Steered { changed: false, .. }
    )
}

/// The first log entry of an earlier try with the same idempotency key, if the request has Secrets.
fn first_applied(state: &State, request: &ChangeRequest) -> Option<Index> {
    let has_secrets = request.commands.iter().any(|command| matches!(command.change, Change::PutSecret(_)));
    request.commands.iter().filter(|_| has_secrets).filter_map(|command| state.applied_at(command)).min()
}

/// The result for a Secret that an earlier try (from entry `first` on) left out as unchanged and that has a newer
/// version now. Keeps the newer version.
fn superseded_secret(state: &State, user: &UserCommand, first: Index) -> Option<Applied> {
    let Change::PutSecret(put) = &user.change else { return None };
    let known = state.secret(&put.id).filter(|known| known.version > first && !state.was_applied(user))?;
    let number = known.versions.last().map(|newest| newest.number);
    Some(Applied::Put { version: known.version, number, outcome: PutOutcome::Unchanged })
}

/// E0403 for apps whose desired revision changed after the permission check, unless this request changed it.
fn revision_conflicts(state: &State, request: &ChangeRequest) -> Vec<(usize, Problem)> {
    let deploys = request.commands.iter().enumerate().filter_map(|(number, command)| match &command.change {
        Change::Deploy(deploy) | Change::DeployScaled(DeployScaled { deploy, .. }) => Some((number, command, deploy)),
        _ => None,
    });
    // `held` has an entry for each app, applied ones included.
    let changed = deploys.zip(request.expected_revisions.iter().flatten()).filter(|((_, command, deploy), held)| {
        let now = state.app(&deploy.app).map(|record| record.wanted);
        now != **held && !state.was_applied(command)
    });
    let problem = |deploy: &Deploy| {
        let message = format!("the app `{}` was changed by another request while its permissions were checked", deploy.app);
        Problem::new(Code::E0403, message).help("apply it again")
    };
    changed.map(|((number, _, deploy), _)| (request.document(number), problem(deploy))).collect()
}

/// E0403 for a Cluster or a Namespace that has changed since its omitted settings were read.
fn setting_conflicts(state: &State, request: &ChangeRequest) -> Vec<(usize, Problem)> {
    let Some(read_at) = request.read_at else { return Vec::new() };
    let conflict = |(number, command): (usize, &UserCommand)| {
        let version = match &command.change {
            Change::PutCluster(_) | Change::PutClusterWithLogins(..) => state.settings()?.version,
            Change::PutNamespace(put) | Change::PutLimits(PutLimits { put, .. }) => state.namespace(&put.name)?.version,
            _ => return None,
        };
        (version > read_at && !state.was_applied(command)).then(|| {
            let message = format!("{} was changed by another request while its settings were compared", command.change.object());
            (request.document(number), Problem::new(Code::E0403, message).help("apply it again"))
        })
    };
    request.commands.iter().enumerate().filter_map(conflict).collect()
}

/// The results of the written commands, which start at `first` of the batch.
///
/// # Errors
/// The refused commands with the indices of their documents.
pub fn resolve(reply: &PendingReply, first: usize, answers: &[(u64, Result<Applied, Refused>)]) -> Result<WriteOutcome, ErrorDetail> {
    let mut index = Index(0);
    let mut applied = Vec::new();
    let mut problems = Vec::new();
    for ((document, place), expected) in reply.command_indices.iter().zip(&reply.applied) {
        match place.and_then(|place| answers.get(first + place)) {
            None => applied.push(expected.clone()),
            Some((at, Ok(done))) => {
                index = index.max(Index(*at));
                applied.push(done.clone());
            }
            Some((_, Err(refused))) => problems.push((*document, redact_refusal(refused, reply.bound_namespace.as_ref()))),
        }
    }
    if problems.is_empty() { Ok(WriteOutcome { index, applied }) } else { Err(ErrorDetail::problems(problems)) }
}

#[cfg(test)]
mod tests;
