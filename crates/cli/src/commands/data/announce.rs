//! Says how many messages or keys a command deletes or repeats, before it does. `-q` does not hide that.

use std::collections::BTreeSet;

use api::{
    client::ClientError,
    v1::{DataCheck, Effect, ErrorDetail, QueueView, VolumeView},
};
use model::{
    Code,
    data_parts::{LOSES_DATA, counted, dropped_backlog},
    id::{AppId, Name, ObjectId},
    problem::Problem,
    queue::TopicId,
};

use crate::{
    failure::{Exit, Failure},
    output::{plan_text, volumes},
    previous_release,
    session::Session,
    terminal::Terminal,
};

/// Sends a change so that the server refuses it if it affects stored data, or takes something away. Then shows how, and sends it again.
/// With `ask`, a terminal must confirm it first. Without a terminal, only a loss of data or of a protection stops it.
///
/// # Errors
/// The errors of `send`, and E0433 without a confirmation.
pub async fn send_announced<A>(
    send: impl AsyncFn(DataCheck) -> Result<A, ClientError>,
    ask: bool,
    session: &Session,
) -> Result<A, ClientError> {
    let terminal = &session.terminal;
    let (status, error) = match send(DataCheck { refuse_data_changes: true, refuse_effects: true }).await {
        Err(ClientError::Refused { status, error }) if error.code == Code::E0433 => (status, error),
        ended => return ended,
    };
    error.details.problems.iter().for_each(|found| warn(&found.problem, terminal));
    error.details.effects.iter().for_each(|effect| terminal.eprint(plan_text::effect(effect, terminal.err_color)));
    if ask && terminal.interactive && !terminal.confirm("Continue?") {
        return Err(ClientError::Refused { status, error });
    }
    let warnings: Vec<_> = error.details.problems.iter().map(|found| &found.problem).collect();
    if ask && !terminal.interactive && first_loss(&warnings, &error.details.effects, session).await.is_some() {
        let message = "nothing was changed: there is no terminal to confirm what this change takes away";
        return Err(ClientError::Refused { status, error: Box::new(ErrorDetail::new(Code::E0433, message, "confirm with --yes")) });
    }
    send(DataCheck::default()).await
}

/// The first of `warnings` and `effects` that a script must confirm. A server of 0.5 does not mark the losses among its warnings, so
/// all of them count.
pub async fn first_loss(warnings: &[&Problem], effects: &[Effect], session: &Session) -> Option<String> {
    let mut of_data = warnings.iter().filter(|warning| warning.code == Code::E0433);
    let loss = match of_data.clone().find(|warning| warning.label == LOSES_DATA) {
        None if of_data.clone().next().is_some() && previous_release::server(session).await.is_some() => of_data.next(),
        marked => marked,
    };
    let of_effects = || effects.iter().find(|effect| effect.needs_confirmation()).map(ToString::to_string);
    loss.map(|warning| warning.message.clone()).or_else(of_effects)
}

pub fn warn(warning: &Problem, terminal: &Terminal) {
    terminal.eprint(plan_text::bare_warning(warning, terminal.err_color));
}

/// Prints a warning about `app`. `-q` hides it, unless messages or access are at stake.
pub fn warn_about_app(app: &AppId, warning: &Problem, terminal: &Terminal) {
    let text = plan_text::warning(app, warning, terminal.err_color);
    if [Code::E0433, Code::E0438].iter().any(|code| warning.code == *code) { terminal.eprint(text) } else { terminal.hint(text) }
}

/// Reads what a command is about to delete. Finds nothing after an error that the command reports itself, or at a server without Stores and Queues.
///
/// # Errors
/// No server answers, and the command would go on to wait for one again.
pub async fn look_up<T>(read: impl Future<Output = Result<Vec<T>, Failure>>, yes: bool, terminal: &Terminal) -> Result<Vec<T>, Failure> {
    match read.await {
        Err(failure) if failure.exit == Exit::Unreachable && (yes || terminal.interactive) => Err(failure),
        other => Ok(other.unwrap_or_default()),
    }
}

/// The warnings about deleting `apps` in this order, and then `queues` and `stores` with their data.
///
/// # Errors
/// Those of reading the Queues and Stores.
pub async fn of_deletion(apps: &[&AppId], queues: &[&ObjectId], stores: &[&ObjectId], session: &Session) -> Result<Vec<Problem>, Failure> {
    let mut warnings = Vec::new();
    let mut deletes = |what: String, count, noun, has_provider: bool| {
        let help =
            if has_provider { "they can only be restored from a database backup" } else { "they can only be restored from a snapshot" };
        let message = format!("deleting {what} deletes {}", counted(count, noun));
        warnings.extend((count != Some(0)).then(|| Problem::new(Code::E0433, message).help(help)));
    };
    let mut backlogs = Vec::new();
    let namespaces: BTreeSet<&Name> = apps.iter().map(|app| &app.namespace).chain(queues.iter().map(|id| &id.namespace)).collect();
    for namespace in namespaces {
        for queue in session.client().await?.queues(Some(namespace)).await?.items {
            if queues.iter().any(|id| id.namespace == queue.namespace && id.name == queue.name) {
                queue.topics.iter().for_each(|topic| {
                    deletes(format!("the topic `{}/{}`", queue.name, topic.name), topic.all_messages(), "message", queue.provider.is_some())
                });
            } else {
                backlogs.extend(dropped_backlogs(&queue, apps));
            }
        }
    }
    for namespace in stores.iter().map(|id| &id.namespace).collect::<BTreeSet<_>>() {
        let listed = session.client().await?.stores(Some(namespace)).await?.items;
        for store in listed.iter().filter(|store| stores.iter().any(|id| id.namespace == store.namespace && id.name == store.name)) {
            store.buckets.iter().for_each(|bucket| {
                deletes(format!("the bucket `{}/{}`", store.name, bucket.name), bucket.keys, "key", store.provider.is_some())
            });
        }
    }
    backlogs.append(&mut warnings);
    Ok(backlogs)
}

/// The warnings about deleting `volumes` with their data.
///
/// # Errors
/// Fails if the Volumes cannot be read.
pub async fn of_volume_deletion(volumes: &[&ObjectId], session: &Session) -> Result<Vec<Problem>, Failure> {
    let mut warnings = Vec::new();
    for namespace in volumes.iter().map(|id| &id.namespace).collect::<BTreeSet<_>>() {
        let listed = session.client().await?.volumes(Some(namespace)).await?.items;
        let is_deleted = |volume: &&VolumeView| volumes.iter().any(|id| id.namespace == volume.namespace && id.name == volume.name);
        for volume in listed.iter().filter(is_deleted).filter(|volume| volume.bytes != Some(0)) {
            let source = if volume.provider.is_some() { "a database backup" } else { "a snapshot" };
            let message = format!("deleting the Volume `{}` deletes its files ({})", volume.name, volumes::usage(volume));
            warnings.push(Problem::new(Code::E0433, message).help(format!("they can only be restored from {source}")));
        }
    }
    Ok(warnings)
}

/// The messages of the last consumers of a topic stay in it.
fn dropped_backlogs(queue: &QueueView, apps: &[&AppId]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for topic in &queue.topics {
        let id = TopicId::new(&queue.namespace, &queue.name, &topic.name);
        let mut staying: Vec<_> = topic.consumers.iter().collect();
        for app in apps.iter().filter(|app| app.namespace == queue.namespace) {
            let leaving: Vec<_> = staying.extract_if(.., |one| one.component.split('/').next() == Some(app.name.as_str())).collect();
            let lagging = leaving.iter().filter(|one| one.lag + one.delayed > 0 && !staying.is_empty());
            warnings.extend(lagging.map(|one| dropped_backlog(&id, &one.component, Some(one.lag + one.delayed))));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn every_warning_of_the_previous_release_about_data_is_a_loss() {
        for (version, code, is_loss) in [("0.5.0", Code::E0433, true), ("0.5.0", Code::E0402, false), ("0.6.0", Code::E0433, false)] {
            let session =
                crate::mock_server::session("/version", json!({"version": version, "api": [], "node": "a", "artifactBytesMax": 1}));
            assert_eq!(first_loss(&[&Problem::new(code, "a warning")], &[], &session).await.is_some(), is_loss, "{version} {code:?}");
        }
    }

    #[test]
    fn only_the_last_consumers_keep_their_backlog() {
        let consumers =
            [("a/one", 1), ("a/two", 0), ("ab/web", 2)].map(|(name, lag)| json!({"component": name, "lag": lag, "delayed": lag}));
        let time = "2026-01-01T00:00:00Z";
        let queue = json!({"namespace": "default", "name": "q", "topics": [{"name": "t", "maxBytes": 1, "consumers": consumers}],
            "version": 1, "createdAt": time, "changedAt": time});
        let queue: QueueView = serde_json::from_value(queue).expect("valid API JSON");
        let check = |apps: &[&str], expected: &[&str]| {
            let apps: Vec<AppId> = apps.iter().map(|app| app.parse().expect("an app")).collect();
            let warnings = dropped_backlogs(&queue, &apps.iter().collect::<Vec<_>>());
            assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
            assert!(warnings.iter().zip(expected).all(|(warning, text)| warning.message.contains(text)), "{warnings:?}");
        };
        check(&["a"], &["`a/one` drops 2 messages"]);
        check(&["ab", "a"], &["`ab/web` drops 4 messages"]);
        check(&["team/a", "c"], &[]);
    }
}
