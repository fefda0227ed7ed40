//! Admission of the `provider` of a Store, a Queue or a Volume: who sets it, its Secret, and the data that a change would leave behind.

use api::v1::{ApiRole, ErrorDetail, Principal};
use model::{
    Code,
    data_parts::{DataKind, Part},
    id::ObjectId,
    manifest::Document,
    problem::Problem,
    provider::{DatabaseUrl, PASSWORD, Provider, USERNAME},
};
use state::{State, command::ProviderV1};

use crate::admission::{data_changes::Cause, documents::ValidatedRequest, principal, stores};

/// A Store, a Queue or a Volume of a request.
struct Requested<'a> {
    document: usize,
    kind: DataKind,
    id: ObjectId,
    provider: Option<&'a Provider>,
    /// The provider that it has now; none for a new object too.
    before: Option<Provider>,
}

fn requested<'a>(state: &State, request: &'a ValidatedRequest) -> Vec<Requested<'a>> {
    let read = |(document, object): &'a (usize, Document)| {
        let (kind, id, provider, before) = match object {
            Document::Store(store) => {
                (DataKind::Store, store.id(), &store.spec.provider, state.store(&store.id()).map(|one| &one.provider))
            }
            Document::Queue(queue) => {
                (DataKind::Queue, queue.id(), &queue.spec.provider, state.queue(&queue.id()).map(|one| &one.provider))
            }
            Document::Volume(volume) => {
                (DataKind::Volume, volume.id(), &volume.spec.provider, state.volume(&volume.id()).map(|one| &one.provider))
            }
            _ => return None,
        };
        let before = before.and_then(Option::as_ref).map(state::ProviderRecord::spec);
        Some(Requested { document: *document, kind, id, provider: provider.as_ref(), before })
    };
    request.values.iter().filter_map(read).collect()
}

pub fn command(provider: &Provider) -> ProviderV1 {
    ProviderV1 { url: provider.url.clone(), secret: provider.secret.clone() }
}

/// The servers dial a provider without rules for egress, and send it a Secret. A manifest that leaves it as it is needs no more than any other.
///
/// # Errors
/// E0421 unless `principal` is an admin of the whole cluster.
pub fn authorize(principal: &Principal, state: &State, request: &ValidatedRequest) -> Result<(), ErrorDetail> {
    if requested(state, request).iter().all(|one| one.provider == one.before.as_ref()) {
        return Ok(());
    }
    principal::authorize(principal, ApiRole::Admin, "change a `provider`")?;
    match principal.namespace {
        Some(_) => Err(principal::cluster_scope_denied(principal, "a database", "use a token that is not bound to a namespace")),
        None => Ok(()),
    }
}

/// The providers whose Secret lacks something; each with the index of its document.
pub fn problems(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let problem = |one: Requested<'_>| {
        let provider = one.provider?;
        Some((one.document, missing_credentials(state, request, &one, provider)?))
    };
    requested(state, request).into_iter().filter_map(problem).collect()
}

fn missing_credentials(state: &State, request: &ValidatedRequest, one: &Requested<'_>, provider: &Provider) -> Option<Problem> {
    let id = ObjectId { namespace: one.id.namespace.clone(), name: provider.secret.clone() };
    let in_request = request.values.iter().find_map(|(_, document)| match document {
        Document::Secret(secret) if secret.id() == id => Some(secret.spec.data.keys().collect::<Vec<_>>()),
        _ => None,
    });
    let what = match in_request.or_else(|| Some(state.secret(&id)?.versions.last()?.keys.iter().collect())) {
        Some(keys) => format!("the key `{}` of ", [USERNAME, PASSWORD].into_iter().find(|wanted| keys.iter().all(|key| key != wanted))?),
        None => String::new(),
    };
    let message = format!("the {} `{}` uses {what}the Secret `{}`, which does not exist", one.kind.words()[0], one.id.name, id.name);
    let help = format!("shoal secret set {} --from-file {USERNAME}=FILE --from-file {PASSWORD}=FILE{}", id.name, id.namespace.within());
    Some(Problem::new(Code::E0402, message).at("spec.provider.secret").help(help))
}

/// The parts that start empty because `request` adds or removes their provider, each with the index of its document.
pub fn moved_parts(state: &State, request: &ValidatedRequest) -> Vec<(usize, Part)> {
    let mut parts = Vec::new();
    for one in requested(state, request).into_iter().filter(|one| one.provider.is_some() != one.before.is_some()) {
        let names = stores::parts(one.kind, state, &one.id).unwrap_or_default().into_keys();
        parts.extend(names.map(|name| (one.document, Part { kind: one.kind, object: one.id.clone(), name })));
    }
    parts
}

/// E0417 for a moved `part`; `obstacle` says that it holds data, or that a component may still write some.
pub fn move_problem(part: &Part, obstacle: &str) -> Problem {
    let [kind, _, content] = part.kind.words();
    let message = format!("adding or removing `provider` does not move the {content} of the {kind} `{}`, and {obstacle}", part.object.name);
    let help = match part.kind {
        DataKind::Store => {
            format!(
                "declare a second Store, and fill it:   shoal store copy {} NEW --follow{}",
                part.object.name,
                part.object.namespace.within()
            )
        }
        DataKind::Queue => "declare a second Queue, publish to it, and let the consumers empty this one".to_owned(),
        DataKind::Volume => "declare a second Volume, and copy the files with `shoal volume export` and `shoal volume import`".to_owned(),
    };
    Problem::new(Code::E0417, message).at("spec").help(help)
}

/// E0433 for each Store or Queue to which `request` gives another database, whose tables may not have its data.
pub fn warnings(state: &State, request: &ValidatedRequest) -> Vec<(Cause, Problem)> {
    let warning = |one: Requested<'_>| {
        let [after, before] = [one.provider?, one.before.as_ref()?].map(|provider| provider.url.parse::<DatabaseUrl>());
        let (after, before, [kind, _, content]) = (after.ok()?, before.ok()?, one.kind.words());
        let message = format!("the {content} of the {kind} `{}` are not copied from {before} to {after}", one.id.name);
        let help = "that database must have the schema `shoal` of the previous database; otherwise the data is inaccessible until the URL is changed back";
        let problem = Problem::new(Code::E0433, message).label(model::data_parts::LOSES_DATA).at("spec.provider.url").help(help);
        (!after.overlaps(&before)).then_some((Cause::Object(one.kind, one.id), problem))
    };
    requested(state, request).into_iter().filter_map(warning).collect()
}
