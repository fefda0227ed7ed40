//! TLS certificates of the gateway: those of routes, which come with the assignment, before those of the certificate
//! directory, which the supervisor sends. Owns merging them and the warnings before they expire.

use std::{collections::BTreeSet, net::TcpListener, sync::Arc, time::SystemTime};

use certificates::{CertificateSet, CertificateWarnings};
use gateway::TlsConfig;
use model::Code;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::{
    assignment::secrets::RouteCertificates,
    limits::{CERTIFICATE_CHECK_EVERY, CERTIFICATES_WAIT_MAX},
    run_error::RunError,
    supervisor_link::SupervisorLink,
};

/// Shows whether the gateway uses the newest certificates of routes, which another task parses.
pub struct MergeProgress {
    assigned: watch::Receiver<Arc<RouteCertificates>>,
    merged: watch::Receiver<Arc<RouteCertificates>>,
}

impl MergeProgress {
    /// Waits until the gateway uses the certificates that are assigned.
    pub async fn wait(&mut self) {
        // The channel is closed without a TLS listener.
        let _ = self.merged.wait_for(|merged| *merged == *self.assigned.borrow()).await;
    }

    /// The `hosts` of routes whose certificate the gateway does not have.
    pub fn missing(&self, mut hosts: BTreeSet<String>) -> BTreeSet<String> {
        for (host, _) in self.merged.borrow().iter() {
            hosts.remove(host);
        }
        hosts
    }
}

/// The TLS settings for `https`, if there is such a listener. Waits for the first set of certificates from the
/// supervisor, which may be empty.
///
/// # Errors
/// The supervisor sends no certificates.
pub async fn config(
    https: Option<TcpListener>,
    advertised_port: Option<u16>,
    (supervisor, for_routes): (&SupervisorLink, watch::Receiver<Arc<RouteCertificates>>),
    tasks: &mut JoinSet<()>,
) -> Result<(Option<TlsConfig>, MergeProgress), RunError> {
    let merged = watch::Sender::new(Arc::default());
    let progress = MergeProgress { assigned: for_routes.clone(), merged: merged.subscribe() };
    let Some(listener) = https else { return Ok((None, progress)) };
    let from_directory = timeout(CERTIFICATES_WAIT_MAX, supervisor.certificates()).await;
    let Ok(Ok(from_directory)) = from_directory else { return Err(RunError::Certificates) };
    let (joined, certificates) = watch::channel(from_directory.borrow().clone());
    tasks.spawn(merge(from_directory, for_routes, joined, merged));
    Ok((Some(TlsConfig { listener, certificates, advertised_port }), progress))
}

/// Merges both sets whenever one of them changes; ends with the worker.
async fn merge(
    mut from_directory: watch::Receiver<Arc<CertificateSet>>,
    mut for_routes: watch::Receiver<Arc<RouteCertificates>>,
    joined: watch::Sender<Arc<CertificateSet>>,
    merged: watch::Sender<Arc<RouteCertificates>>,
) {
    let mut warnings = CertificateWarnings::default();
    for_routes.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = from_directory.changed() => publish(&mut from_directory, &mut for_routes, &joined, &merged),
            Ok(()) = for_routes.changed() => publish(&mut from_directory, &mut for_routes, &joined, &merged),
            // The set stays in use when both senders are gone.
            () = tokio::time::sleep(CERTIFICATE_CHECK_EVERY) => {}
        }
        let now = joined.borrow().clone();
        // The supervisor checks those of the directory.
        warnings.log(now.route_certificates().map(|certificate| (certificate.name(), certificate.info())), SystemTime::now());
    }
}

fn publish(
    from_directory: &mut watch::Receiver<Arc<CertificateSet>>,
    for_routes: &mut watch::Receiver<Arc<RouteCertificates>>,
    joined: &watch::Sender<Arc<CertificateSet>>,
    merged: &watch::Sender<Arc<RouteCertificates>>,
) {
    let routes = for_routes.borrow_and_update().clone();
    let (set, refused) = from_directory.borrow_and_update().with_route_certificates(&routes);
    for (name, error) in refused {
        tracing::error!(error.code = Code::E0513.as_str(), certificate.name = name, error = %error, "the certificate of a route cannot be used");
    }
    joined.send_replace(Arc::new(set));
    merged.send_replace(routes);
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use gateway::{CertificatePair, PrivateKeyPem};

    use super::*;

    #[tokio::test]
    async fn gateway_waits_until_assigned_certificates_are_merged() {
        let pair = CertificatePair { name: "secret/default/tls".to_owned(), chain: String::new(), key: PrivateKeyPem::new(String::new()) };
        let routes: RouteCertificates = vec![("shop.test".to_owned(), pair)];
        let (_agent, assigned) = watch::channel(Arc::new(routes));
        let (_supervisor, from_directory) = watch::channel(Arc::default());
        let (joined, certificates) = watch::channel(Arc::default());
        let merged = watch::Sender::new(Arc::default());
        let mut progress = MergeProgress { assigned: assigned.clone(), merged: merged.subscribe() };
        let mut opening = std::pin::pin!(progress.wait());
        assert!(opening.as_mut().now_or_never().is_none());
        tokio::spawn(merge(from_directory, assigned, joined, merged));
        opening.await;
        assert!(certificates.has_changed().unwrap());
    }
}
