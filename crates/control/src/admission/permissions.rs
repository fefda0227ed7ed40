//! Permissions that a new revision gains over the current one: a plan shows them, and an apply needs consent. `inspect`
//! defines what a permission is.

use std::collections::BTreeSet;

use api::v1::{Direction, ErrorDetail, PermissionChange};
use inspect::{
    dependencies,
    permission::{self, Permission},
};
use model::{
    Code,
    app::App,
    id::{Digest, Name, RevisionNumber},
    problem::Problem,
};
use state::State;

use crate::admission::{
    documents::{StoredArtifacts, ValidatedApp},
    parse_revision::ParseRevision,
};

/// The permissions that components gain and lose, by component.
pub fn changes(stored: &StoredArtifacts, before: Option<&App>, checked: &ValidatedApp) -> Vec<PermissionChange> {
    let mut changes = Vec::new();
    for (name, had, has) in compare(stored, before, checked) {
        let change = |direction| {
            let name = name.clone();
            move |one: &Permission| PermissionChange { component: name.clone(), direction, what: one.to_string() }
        };
        changes.extend(permission::added(&had, &has).map(change(Direction::Gained)));
        changes.extend(permission::added(&has, &had).map(change(Direction::Lost)));
    }
    changes
}

/// Rejects apps that gain a permission over their desired revision in `state`, except documents in `done`. Returns the
/// compared revisions, so that the writer can detect a concurrent change.
///
/// # Errors
/// E0211 for every gained permission.
pub fn check(
    stored: &StoredArtifacts,
    state: &State,
    checked: &[ValidatedApp],
    parsed: ParseRevision<'_>,
    done: &BTreeSet<usize>,
) -> Result<Vec<Option<RevisionNumber>>, ErrorDetail> {
    let mut seen = Vec::new();
    let mut problems = Vec::new();
    for one in checked {
        if done.contains(&one.document) {
            // If the idempotency record expires before the write, `None` matches no existing app and the write is a
            // conflict.
            seen.push(None);
            continue;
        }
        let record = state.app(&one.app.id());
        seen.push(record.map(|record| record.wanted));
        let Some(record) = record else { continue };
        let before = state.revision(&record.id, record.wanted).and_then(parsed);
        for (name, had, has) in compare(stored, before.as_deref(), one) {
            problems.extend(permission::added(&had, &has).map(|gained| (one.document, refusal(&one.app, &name, gained))));
        }
    }
    if problems.is_empty() { Ok(seen) } else { Err(ErrorDetail::problems(problems)) }
}

/// The artifacts of the components that `asked` replaces. They must be inspected before permissions are compared.
pub fn replaced_artifacts(state: &State, asked: &[ValidatedApp]) -> BTreeSet<Digest> {
    let wanted = asked.iter().filter_map(|one| state.app(&one.app.id())).filter_map(|record| state.revision(&record.id, record.wanted));
    wanted.flat_map(|revision| revision.frozen.programs()).collect()
}

fn refusal(app: &App, component: &Name, gained: &Permission) -> Problem {
    let inherit;
    let field = match gained {
        Permission::Egress(_) => app.spec.components[component].egress_field(),
        Permission::Inherit { dependency, .. } => {
            inherit = format!("uses.{dependency}.inherit");
            &inherit
        }
        Permission::Link(to) if to.app.is_none() && app.spec.components[component].next.as_ref() == Some(&to.component) => "next",
        Permission::Link(_) => "links.http",
        Permission::Bucket { .. } => "links.store",
        Permission::Publish { .. } => "links.queue",
        Permission::Consume { .. } => "triggers",
        Permission::Mount(_) => "volume",
        Permission::ReuseSandbox => "reuse",
        Permission::CallInterface(_) => "source",
    };
    let problem = Problem::new(Code::E0211, format!("component `{component}` gains a permission: {gained}"));
    problem
        .at(format!("spec.components.{component}.{field}"))
        .label("new")
        .help("accept it with --accept-permissions, or remove it from the manifest")
}

/// The permissions of each component before and after.
fn compare(
    stored: &StoredArtifacts,
    before: Option<&App>,
    checked: &ValidatedApp,
) -> Vec<(Name, BTreeSet<Permission>, BTreeSet<Permission>)> {
    let names: BTreeSet<&Name> =
        before.iter().flat_map(|app| app.spec.components.keys()).chain(checked.app.spec.components.keys()).collect();
    let mut compared = Vec::new();
    for name in names {
        let had = match before.and_then(|app| app.spec.components.get(name)) {
            Some(component) => {
                let find = |digest| stored.inspections.get(&digest)?.as_ref().as_ref().ok();
                let known = component.source.digest().and_then(find).map(|main| dependencies::combined(main, component, find));
                permission::required(component, known.as_ref())
            }
            None => BTreeSet::new(),
        };
        let facts = checked.inspections.iter().find(|(known, _)| known == name).and_then(|(_, facts)| facts.as_deref());
        let has = checked.app.spec.components.get(name);
        let has = has.map(|component| permission::required(component, facts.and_then(|facts| facts.as_ref().ok()))).unwrap_or_default();
        compared.push((name.clone(), had, has));
    }
    compared
}
