//! Writes and reads the Cluster object, the account at its issuer and the orders that failed.

use std::{collections::BTreeSet, sync::Arc};

use model::{cluster::ClusterSpec, id::Timestamp};

use super::{
    apps::refuse_above,
    objects::{refuse_long_metadata, refuse_version_conflict},
};
use crate::{
    applied::{Applied, PutOutcome},
    command::{AcmeAccount, AcmeFailureCause, AcmeStep, PutCluster, UserCommand},
    event::EventKind,
    limits::{CLUSTER_SPEC_BYTES_MAX, SECRETS_MAX, truncated},
    record::{AcmeFailure, ClusterSettings},
    refused::Refused,
    state::State,
};

impl State {
    pub fn settings(&self) -> Option<&ClusterSettings> {
        self.settings.as_deref()
    }

    /// The spec of the Cluster object, or the default.
    pub fn cluster_spec(&self) -> ClusterSpec {
        self.settings().map(ClusterSettings::spec).unwrap_or_default()
    }

    pub fn acme_account(&self) -> Option<&AcmeAccount> {
        self.acme_account.as_deref()
    }

    pub fn acme_failure(&self, host: &str) -> Option<&AcmeFailure> {
        self.acme_failures.get(host)
    }

    /// The hosts whose last order has failed.
    pub fn acme_failed_hosts(&self) -> impl Iterator<Item = &str> {
        self.acme_failures.keys().map(String::as_str)
    }

    pub(super) fn put_cluster(
        &mut self,
        user: &UserCommand,
        put: &PutCluster,
        login_rules: &BTreeSet<[u8; 32]>,
    ) -> Result<Applied, Refused> {
        let object = "the Cluster";
        refuse_version_conflict(object, put.expected_version, self.settings().map(|known| known.version))?;
        refuse_long_metadata(object, &put.metadata)?;
        refuse_above(object, "bytes", put.spec.len() as u64, CLUSTER_SPEC_BYTES_MAX as u64)?;
        let outcome = match self.settings() {
            Some(known) if (&known.spec, &known.metadata) == (&put.spec, &put.metadata) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.revoke_logins_except(user, login_rules)?;
        let (metadata, spec) = (put.metadata.clone(), put.spec.clone());
        self.settings = Some(Arc::new(ClusterSettings { metadata, spec, changed_at: user.at, version: self.index }));
        self.record_event(user.at, EventKind::ClusterChanged, None, "cluster".to_owned(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    pub(super) fn record_acme(&mut self, step: &AcmeStep) -> Applied {
        match step {
            AcmeStep::Account(account) => self.acme_account = Some(Arc::new(account.clone())),
            AcmeStep::Failed { host, at, message } => self.record_acme_failure(host, *at, None, message),
            AcmeStep::FailedFor { host, at, cause, message } => self.record_acme_failure(host, *at, Some(*cause), message),
            AcmeStep::Settled { host } => drop(self.acme_failures.remove_mut(host)),
        }
        Applied::AcmeRecorded
    }

    fn record_acme_failure(&mut self, host: &str, at: Timestamp, recorded_cause: Option<AcmeFailureCause>, message: &str) {
        let host = truncated(host);
        let message = truncated(message);
        let before = self.acme_failure(&host).map(|failure| failure.count);
        // Each host needs a Secret, so more of them could not succeed either.
        if before.is_some() || self.acme_failures.size() < SECRETS_MAX {
            let count = before.unwrap_or(0).saturating_add(1);
            self.acme_failures.insert_mut(host.clone(), AcmeFailure { at, count, message: message.clone(), recorded_cause });
        }
        self.record_event(at, EventKind::CertificateFailed, None, host, message);
    }
}
