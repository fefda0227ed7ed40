//! One order from the account to the stored Secret or the recorded failure. Must never decide when it is due.

use std::sync::Arc;

use certificates::CertificateInfo;
use control::{acme, admission::secret_values};
use model::{
    id::{Index, ObjectId},
    object::{TLS_CERTIFICATE, TLS_KEY},
    problem::chain,
};
use state::{
    Command, SecretRecord,
    command::{AcmeAccount, AcmeFailureCause, AcmeStep, Change, CommandV1, DeleteObject, PutSecret, SealedBytes, SecretKind},
};
use tokio::{sync::Mutex, time::sleep};
use transport::{ClusterKey, SealContext, Sealed};

use super::issuer::{Issued, Issuer, OrderError, Suggestion};
use crate::{clock, context::ServerContext, limits::ACME_SPREAD_WAIT};

/// The author of ordered certificates in events and the audit log.
const AUTHOR: &str = "acme";

/// No Secret has this context, so nobody can have the account opened as one.
const ACCOUNT: SealContext<'static> = SealContext { id: "acme-account", version: 1 };

pub(super) struct Orders {
    context: Arc<ServerContext>,
    /// Locked while it is opened, so that concurrent orders share one.
    account: Mutex<OpenAccount>,
}

#[derive(Default)]
struct OpenAccount {
    /// With the record that it is for.
    issuer: Option<(AcmeAccount, Issuer)>,
    /// The thumbprint of an account that its issuer does not know.
    gone: Option<String>,
}

impl Orders {
    pub(super) fn new(context: Arc<ServerContext>) -> Self {
        Self { context, account: Mutex::default() }
    }

    /// Gets the certificate of `host` into the Secret `id`, or records why not.
    pub(super) async fn order(&self, id: &ObjectId, host: &str, replaces: Option<&str>) {
        let began = clock::now();
        let mut result = self.try_order(id, host, replaces).await;
        if result.as_ref().is_err_and(|error| error.cause == AcmeFailureCause::AccountGone) {
            result = self.try_order(id, host, None).await;
        }
        match result {
            Ok(()) => {
                tracing::info!(host, secret = %id, "stored a new certificate");
                self.context.metrics.certificates_issued.inc();
                self.settle(host).await;
            }
            Err(OrderError { cause, message }) => {
                tracing::warn!(host, error = message, "a certificate order failed");
                self.context.metrics.certificates_failed.inc();
                // Dated from its beginning: a change of the Cluster since then deserves another order.
                let failed = AcmeStep::FailedFor { host: host.to_owned(), at: began, cause, message };
                let _ = self.write(step(failed)).await;
            }
        }
    }

    /// When the issuer wants `chain` renewed.
    pub(super) async fn ask(&self, chain: &str) -> Option<Suggestion> {
        self.issuer().await.ok()?.1.suggestion(chain).await
    }

    /// Forgets the failures of `host`.
    pub(super) async fn settle(&self, host: &str) {
        if self.context.state().acme_failure(host).is_some() {
            let _ = self.write(step(AcmeStep::Settled { host: host.to_owned() })).await;
        }
    }

    /// Deletes a Secret, unless it has changed or a revision names it.
    pub(super) async fn delete(&self, record: &SecretRecord) {
        let change = Change::DeleteSecret(DeleteObject { id: record.id.clone(), expected_version: Some(record.version) });
        let (command, mut trial) = (Command::user(clock::now(), AUTHOR, change), self.context.state().dry_run());
        if trial.apply(trial.index().next(), &command).is_ok() {
            let _ = self.write(command).await;
        }
    }

    async fn try_order(&self, id: &ObjectId, host: &str, replaces: Option<&str>) -> Result<(), OrderError> {
        let (state, key) = (self.context.state(), &self.context.cluster_key);
        let directory = state.cluster_spec().acme_directory().to_owned();
        // Issuers give a name only a few certificates a week, so a try of another issuer must not cost the one in use.
        if let Some(record) = state.secret(id)
            && let Some(earlier) = acme::issuer_of(record).filter(|earlier| *earlier != directory)
        {
            if let Some(issued) = opened(key, record) {
                let _ = self.store(&acme::spare_id(&id.namespace, host, earlier), host, earlier, &issued).await;
            }
            if let Some(spare) = state.secret(&acme::spare_id(&id.namespace, host, &directory)).and_then(|spare| opened(key, spare))
                && self.store(id, host, &directory, &spare).await.is_ok()
            {
                return Ok(());
            }
        }
        let (account, issuer) = self.issuer().await?;
        let ordered = issuer.order(host, replaces).await;
        if ordered.as_ref().is_err_and(|error| error.cause == AcmeFailureCause::AccountGone) {
            self.account.lock().await.gone = Some(account.thumbprint);
        }
        self.store(id, host, &account.directory, &ordered?).await
    }

    async fn store(&self, id: &ObjectId, host: &str, directory: &str, issued: &Issued) -> Result<(), OrderError> {
        let keys = [TLS_CERTIFICATE, TLS_KEY].map(str::to_owned);
        let values = secret_values::encode(keys.iter().zip([issued.chain.as_str(), issued.key.as_str()]));
        let now = clock::now();
        let is_valid = |info: CertificateInfo| info.covers(host) && info.not_after > (now.0 / 1_000) as i64;
        if secret_values::type_problem(id, SecretKind::Tls, &values.0).is_some()
            || !CertificateInfo::parse(&issued.chain).is_ok_and(is_valid)
        {
            return Err(OrderError::other("the issuer sent a certificate that has expired, or is not for this host and key"));
        }
        let state = self.context.state();
        let known = state.secret(id);
        let put = PutSecret {
            id: id.clone(),
            metadata: Some(acme::secret_metadata(host, directory)),
            kind: SecretKind::Tls,
            keys: keys.into(),
            sealed: secret_values::seal(&self.context.cluster_key, id, known, &values.0),
            expected_version: Some(known.map_or(Index(0), |known| known.version)),
        };
        self.write(Command::user(now, AUTHOR, Change::PutSecret(put))).await
    }

    /// The account at the issuer of the Cluster, which it opens if there is none.
    async fn issuer(&self) -> Result<(AcmeAccount, Issuer), OrderError> {
        let mut open = self.account.lock().await;
        let (state, key) = (self.context.state(), &self.context.cluster_key);
        let spec = state.cluster_spec();
        let (directory, email) = (spec.acme_directory(), spec.acme_email().unwrap_or_default());
        let stored =
            state.acme_account().filter(|account| account.directory == directory && Some(&account.thumbprint) != open.gone.as_ref());
        let (mut account, issuer) = match (stored, &open.issuer) {
            (Some(stored), Some((known, issuer))) if stored == known => (stored.clone(), issuer.clone()),
            (Some(stored), _) => {
                let credentials = Sealed::from_bytes(&stored.sealed.0).and_then(|sealed| key.open(&sealed, ACCOUNT));
                let credentials =
                    credentials.map_err(|error| OrderError::other(format!("the stored account cannot be opened: {error}")))?;
                (stored.clone(), Issuer::open(&credentials).await?)
            }
            (None, _) => {
                let (issuer, credentials) = Issuer::register(directory, email).await?;
                let (thumbprint, sealed) = (issuer.thumbprint().to_owned(), SealedBytes(key.seal(&credentials, ACCOUNT).to_bytes()));
                let account = AcmeAccount { directory: directory.to_owned(), email: email.to_owned(), thumbprint, sealed };
                self.write(step(AcmeStep::Account(account.clone()))).await?;
                // Until the gateways have the thumbprint.
                sleep(ACME_SPREAD_WAIT / 2).await;
                (account, issuer)
            }
        };
        if account.email != email {
            // A contact is not worth an expired certificate.
            match issuer.set_email(email).await {
                Ok(()) => {
                    email.clone_into(&mut account.email);
                    self.write(step(AcmeStep::Account(account.clone()))).await?;
                }
                Err(error) => tracing::warn!(error = error.message, "cannot change the contact at the issuer"),
            }
        }
        Ok(open.issuer.insert((account, issuer)).clone())
    }

    async fn write(&self, command: Command) -> Result<(), OrderError> {
        let answers =
            self.context.replica.consensus.propose_batch(vec![command]).await.map_err(|error| OrderError::other(chain(&error)))?;
        answers.into_iter().try_for_each(|(_, answer)| {
            answer.map(drop).map_err(|refused| OrderError::other(format!("the certificate cannot be stored: {refused}")))
        })
    }
}

fn opened(key: &ClusterKey, record: &SecretRecord) -> Option<Issued> {
    let values = secret_values::text_values(key, record, record.versions.last()?.number);
    Some(Issued { chain: values.get(TLS_CERTIFICATE)?.reveal().to_owned(), key: values.get(TLS_KEY)?.reveal().to_owned().into() })
}

fn step(step: AcmeStep) -> Command {
    Command::V1(CommandV1::Acme(step))
}
