//! The audit log. Records actions outside the state before they are done, and writes each entry to the log of the leader: the state keeps
//! the newest entries only.

use std::path::PathBuf;

use axum::response::Response;
use bootstrap::founding::audit_progress;
use consensus::Leadership;
use control::admission::{caller::Caller, proposal::ChangeRequest};
use control::membership::joining::RateLimitedCounter;
use model::Code;
use state::{
    AuditEntry, AuditOutcome,
    command::{ExternalAction, RecordIntent},
};
use tokio::time::{Instant, sleep_until};

use crate::{api_error::ApiError, batch::WriteQueue, clock, limits::AUDIT_CURSOR_EVERY, metrics::Metrics, raft::replica::Replica};

/// Records that `caller` is about to do `action` to `object`, given as kind and name. The entry exists even if the action fails.
///
/// # Errors
/// The entry cannot be written; then the action must not be done.
pub(crate) async fn record_intent(
    write_queue: &WriteQueue,
    caller: &Caller,
    action: ExternalAction,
    object: String,
) -> Result<(), ApiError> {
    write_queue.write(ChangeRequest::intent(caller, clock::now(), RecordIntent { action, object })).await.map(drop)
}

/// The same for actions that may be needed to free a full disk or to save what is on it: if there is no space for the entry, a line in the log of this server
/// replaces it.
///
/// # Errors
/// As [`record_intent`], except for a full disk.
pub(crate) async fn record_intent_or_log(
    write_queue: &WriteQueue,
    caller: &Caller,
    action: ExternalAction,
    object: String,
) -> Result<(), ApiError> {
    match record_intent(write_queue, caller, action, object.clone()).await {
        Err(refused) if refused.code() == Code::E0406 => {
            let by = &caller.principal.name;
            let from = &caller.source_address;
            let verb = action.verb();
            tracing::warn!(target: "audit", by, from, verb, object, "audit: the disk is full; this line replaces an entry of the audit log");
            Ok(())
        }
        written => written,
    }
}

/// Logs new entries of the audit log while this server leads, until the process stops. Skips entries that an earlier process logged.
pub(crate) async fn run(replica: Replica, data: PathBuf) {
    let mut applied = replica.consensus.applied_index();
    let mut leadership = replica.consensus.leadership();
    let mut logged = audit_progress::read(&data).unwrap_or_else(|| replica.state().newest_audit());
    let mut saved = logged;
    let mut next_save = Instant::now();
    loop {
        let ended = tokio::select! {
            () = replica.stop.cancelled() => true,
            changed = applied.changed() => changed.is_err(),
            changed = leadership.changed() => changed.is_err(),
            () = sleep_until(next_save), if logged != saved => false,
        };
        // Rate-limited: one more file in each batch would slow down the next flush of the log.
        if logged != saved && (ended || Instant::now() >= next_save) {
            saved = logged;
            save_cursor(data.clone(), logged).await;
            next_save = Instant::now() + AUDIT_CURSOR_EVERY;
        }
        if ended {
            return;
        }
        let state = replica.state();
        match *leadership.borrow_and_update() {
            Leadership::Leading { .. } => state.audit_after(logged).for_each(log_entry),
            Leadership::Following { .. } => {}
            // The old leader may not have logged these entries. The next one does; a line can appear twice, with the same sequence number.
            Leadership::Unknown => continue,
        }
        logged = logged.max(state.newest_audit());
    }
}

/// Saves for the next process which entries were logged.
async fn save_cursor(data: PathBuf, logged: u64) {
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || audit_progress::write(&data, logged)).await {
        tracing::debug!(error = %error, "cannot save the position in the audit log; lines may repeat after a restart");
    }
}

fn log_entry(entry: &AuditEntry) {
    let token = entry.token.as_ref().map(|token| token.as_str());
    let (outcome, code) = match &entry.outcome {
        AuditOutcome::Done => ("done", None),
        AuditOutcome::Begun => ("begun", None),
        AuditOutcome::Refused { code, .. } => ("refused", Some(code.as_str())),
    };
    tracing::info!(
        target: "audit",
        sequence = entry.sequence,
        log.index = entry.index.0,
        by = entry.by,
        token,
        from = entry.from,
        verb = entry.verb,
        object = entry.object,
        outcome,
        code,
        "audit: {}",
        describe_entry(entry)
    );
}

/// One sentence, such as `join-token/k3v9 created by root@laptop`.
fn describe_entry(entry: &AuditEntry) -> String {
    let done = match entry.verb.as_str() {
        "undo" => "undone".to_owned(),
        "put" => "written".to_owned(),
        "give" => "given".to_owned(),
        "transfer" => "transferred".to_owned(),
        verb if verb.ends_with('e') => format!("{verb}d"),
        "run" => "run".to_owned(),
        verb => format!("{verb}ed"),
    };
    let AuditEntry { object, by, .. } = entry;
    match &entry.outcome {
        AuditOutcome::Done => format!("{object} {done} by {by}"),
        AuditOutcome::Begun => format!("{object} is about to be {done} by {by}"),
        AuditOutcome::Refused { .. } => format!("{object} not {done}: requested by {by}"),
    }
}

/// Counts a rejected change; `unlogged` limits the log lines. It gets no entry in the audit log: repeated ones would displace the entries of
/// real changes.
pub(crate) fn count_rejected_write(metrics: &Metrics, unlogged: &RateLimitedCounter, caller: &Caller, answer: &Response) {
    let Some(error) = answer.extensions().get::<ApiError>().filter(|_| answer.status().is_client_error()) else { return };
    metrics.writes_refused.inc();
    if let Some(times) = unlogged.count(Instant::now()) {
        let by = &caller.principal.name;
        let from = &caller.source_address;
        let code = error.code();
        tracing::info!(target: "audit", times, by, from, code, "audit: changes were rejected; the last one is shown");
    }
}

#[cfg(test)]
mod tests {
    use model::id::{Index, Timestamp};

    use super::*;

    #[test]
    fn audit_line_names_object_action_and_user() {
        let logged = |verb: &str, object: &str, outcome: AuditOutcome| {
            let verb = verb.to_owned();
            let object = object.to_owned();
            let by = "root@laptop".to_owned();
            describe_entry(&AuditEntry {
                sequence: 1,
                index: Index(7),
                at: Timestamp(1),
                by,
                token: None,
                from: String::new(),
                verb,
                object,
                outcome,
            })
        };
        let refused = || AuditOutcome::Refused { code: "E0404".to_owned(), message: "protected".to_owned() };
        assert_eq!(logged("create", "join-token/k3v9", AuditOutcome::Done), "join-token/k3v9 created by root@laptop");
        assert_eq!(logged("deploy", "app/hello", AuditOutcome::Done), "app/hello deployed by root@laptop");
        assert_eq!(logged("remove", "node/a", AuditOutcome::Begun), "node/a is about to be removed by root@laptop");
        assert_eq!(logged("delete", "app/hello", refused()), "app/hello not deleted: requested by root@laptop");
    }
}
