//! Access to the data of a Volume: a snapshot beside its owner, or a loan that stops the owner.

use std::{cell::Cell, time::Duration};

use api::{
    client::ClientError,
    node::VolumeGrant,
    v1::{ReturnVolumeRequest, TransferView},
};
use http::StatusCode;
use model::id::Index;
use tokio::time::sleep;
use volume::{Contents, Snapshot, SnapshotError};

use super::location::Location;
use crate::{
    failure::{Exit, Failure},
    interrupt,
    progress_bar::ProgressBar,
    session::Session,
};

/// The user's right to write to a Volume.
pub(super) struct Loan {
    pub(super) transfer: Index,
    pub(super) grant: VolumeGrant,
    /// Files have been stored, so the Volume must never look empty again.
    pub(super) has_published: Cell<bool>,
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// With `stop`, the owner does not run meanwhile.
pub(super) async fn snapshot(location: &Location, contents: Contents<'_>, stop: bool, session: &Session) -> Result<Snapshot, Failure> {
    let bucket = session.client().await?.volume_data(location.id(), None);
    // A snapshot repeats failed calls, which cannot help against a missing permission.
    bucket.check_access().await?;
    let take = async || {
        let bar = ProgressBar::new(&session.terminal, &format!("reading {location}"));
        // An upper bound: it includes the overhead of each block.
        let total = location.volume.bytes.filter(|_| matches!(contents, Contents::All));
        let taken = match tempfile::tempfile() {
            Ok(spool) => Snapshot::take(&bucket, location.volume.initialized, contents, spool, |bytes| bar.set(bytes, total)).await,
            Err(error) => Err(error.into()),
        };
        taken.map_err(|error| match error {
            SnapshotError::Unreadable(loss) => location.failure(&loss.into()),
            SnapshotError::TooBusy => Failure::new(Exit::Conflict, format!("{location}: {error}"), "add --stop to stop its app meanwhile"),
            SnapshotError::Spool(_) => Failure::new(Exit::Error, error.to_string(), "set TMPDIR to a directory with room for the files"),
        })
    };
    if stop { with_loan(location, session, async |_| take().await).await } else { take().await }
}

/// Borrows the Volume for `work`, and returns it also after an error or Ctrl-C.
pub(super) async fn with_loan<T>(
    location: &Location,
    session: &Session,
    work: impl AsyncFnOnce(&Loan) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (client, id) = (session.client().await?, location.id());
    let interrupted = interrupt::requested();
    let borrowed = client.borrow_volume(&id).await?;
    let transfer = borrowed.transfer;
    let mut loan = None;
    let granted = async {
        let (grant, lease) = wait_for_grant(location, borrowed, session).await?;
        tokio::select! {
            result = work(loan.insert(Loan { transfer, grant, has_published: Cell::new(false) })) => result,
            error = keep_renewing(location, transfer, lease, session) => Err(error),
        }
    };
    let result = tokio::select! {
        result = granted => result,
        () = interrupted => Err(Failure::new(Exit::Error, "the transfer was interrupted", format!("check the files:   shoal volume ls {}", id.name))),
    };
    let initialized = loan.is_some_and(|loan| loan.has_published.get());
    if let Err(error) = client.return_volume(&id, &ReturnVolumeRequest { transfer, initialized }).await {
        session.terminal.hint(format!("the Volume returns to its app when the transfer expires: {error}"));
    }
    result
}

/// Also returns the length of the lease.
async fn wait_for_grant(location: &Location, mut view: TransferView, session: &Session) -> Result<(VolumeGrant, Duration), Failure> {
    let mut shown = None;
    loop {
        if let Some(grant) = view.grant {
            return Ok((grant, view.lease.duration()));
        }
        if let Some(waiting) = view.waiting.filter(|waiting| shown.as_ref() != Some(waiting)) {
            session.terminal.hint(format!("the transfer {waiting}"));
            shown = Some(waiting);
        }
        view = session.client().await?.renew_volume(&location.id(), view.transfer).await?;
    }
}

/// Ends only if the transfer has ended, or the user has lost access. Other errors are harmless, because a later owner fences this transfer.
async fn keep_renewing(location: &Location, transfer: Index, lease: Duration, session: &Session) -> Failure {
    loop {
        sleep(lease / 4).await;
        let Ok(client) = session.client().await else { continue };
        if let Err(error @ ClientError::Refused { status, .. }) = client.renew_volume(&location.id(), transfer).await
            && (error.code() == model::Code::E0444.as_str() || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
        {
            return error.into();
        }
    }
}
