//! What becomes of the `auth` that a failed revision has added. A failure opens no route that was closed before that revision was applied.

use std::sync::Arc;

use model::{Code, app::App};
use state::{AppRecord, Revision, Rollout, State, record::Unserved};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailedAuth {
    /// The routes are as before the revision, or as a person has asked for.
    Lifted,
    /// The revision has replaced one that had closed routes too, such as a canary.
    Holds,
}

impl FailedAuth {
    /// `None` unless the wanted revision has failed, and has `auth` where the serving one has none.
    pub(super) fn of(state: &State, record: &AppRecord, parse: impl Fn(&Revision) -> Option<Arc<App>>) -> Option<Self> {
        let Rollout::Failed { code, .. } = &record.rollout else { return None };
        let serving = state.revision(&record.id, record.settled_revision()?)?;
        let adds_auth = |revision: &Revision| {
            revision.frozen.has_auth()
                && parse(revision).zip(parse(serving)).is_none_or(|(later, serving)| serving.routes_opened_since(&later).next().is_some())
        };
        state.revision(&record.id, record.wanted).filter(|failed| adds_auth(failed))?;
        let between = state.revisions(&record.id).rev().filter(|one| serving.number < one.number && one.number < record.wanted);
        let was_closed = between.take_while(|one| adds_auth(one)).any(|one| one.unserved == Some(Unserved::Unready));
        Some(if was_closed && code != Code::E0436.as_str() { Self::Holds } else { Self::Lifted })
    }

    /// The end of the sentence that says why the revision has failed.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Lifted => "; the routes to which it added `auth` are open again",
            Self::Holds => "; its `auth` still applies until the next apply or   shoal rollout undo",
        }
    }
}
