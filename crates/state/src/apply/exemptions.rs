//! Exempts the revisions that were stored before [`PRIVATE_BY_DEFAULT_SCHEMA`] from its rules, so that an upgrade stops no traffic.

use model::id::{AppId, RevisionNumber};

use crate::{command::PRIVATE_BY_DEFAULT_SCHEMA, record::Revision, state::State};

impl State {
    /// Whether gateways serve the routes of `revision` to remote clients, over plain HTTP, and with the paths of its triggers.
    pub fn is_exempt(&self, revision: &Revision) -> bool {
        revision.is_exempt || !self.has_schema(PRIVATE_BY_DEFAULT_SCHEMA)
    }

    pub(super) fn exempt_stored_revisions(&mut self) {
        let routed = self.revisions.values().filter(|revision| revision.frozen.spec.components.iter().any(|one| !one.routes.is_empty()));
        let keys: Vec<_> = routed.map(|revision| (revision.app.clone(), revision.number)).collect();
        for key in keys {
            self.revisions.get_mut(&key).expect("it was just read").is_exempt = true;
        }
    }

    /// For a revision that has passed admission again. Returns whether it was exempt.
    pub(super) fn end_exemption(&mut self, app: &AppId, number: RevisionNumber) -> bool {
        // A write would send the app to its workers again.
        let was_exempt = self.revision(app, number).is_some_and(|revision| revision.is_exempt);
        if was_exempt {
            self.revisions.get_mut(&(app.clone(), number)).expect("it was just read").is_exempt = false;
        }
        was_exempt
    }
}
