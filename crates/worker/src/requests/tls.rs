//! TLS certificates of the gateway: those of routes, which come with the assignment, before those of the certificate
//! directory, which the supervisor sends. Owns merging them and the warnings before they expire.

use std::{net::TcpListener, sync::Arc, time::SystemTime};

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
) -> Result<Option<TlsConfig>, RunError> {
    let Some(listener) = https else { return Ok(None) };
    let from_directory = timeout(CERTIFICATES_WAIT_MAX, supervisor.certificates()).await;
    let Ok(Ok(from_directory)) = from_directory else { return Err(RunError::Certificates) };
    let (joined, certificates) = watch::channel(from_directory.borrow().clone());
    tasks.spawn(merge(from_directory, for_routes, joined));
    Ok(Some(TlsConfig { listener, certificates, advertised_port }))
}

/// Merges both sets whenever one of them changes; ends with the worker.
async fn merge(
    mut from_directory: watch::Receiver<Arc<CertificateSet>>,
    mut for_routes: watch::Receiver<Arc<RouteCertificates>>,
    joined: watch::Sender<Arc<CertificateSet>>,
) {
    let mut warnings = CertificateWarnings::default();
    for_routes.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = from_directory.changed() => joined.send_replace(merged_certificates(&mut from_directory, &mut for_routes)),
            Ok(()) = for_routes.changed() => joined.send_replace(merged_certificates(&mut from_directory, &mut for_routes)),
            // The set stays in use when both senders are gone.
            () = tokio::time::sleep(CERTIFICATE_CHECK_EVERY) => joined.borrow().clone(),
        };
        let now = joined.borrow().clone();
        // The supervisor checks those of the directory.
        warnings.log(now.route_certificates().map(|certificate| (certificate.name(), certificate.info())), SystemTime::now());
    }
}

fn merged_certificates(
    from_directory: &mut watch::Receiver<Arc<CertificateSet>>,
    for_routes: &mut watch::Receiver<Arc<RouteCertificates>>,
) -> Arc<CertificateSet> {
    let routes = for_routes.borrow_and_update().clone();
    let (set, refused) = from_directory.borrow_and_update().with_route_certificates(&routes);
    for (name, error) in refused {
        tracing::error!(error.code = Code::E0513.as_str(), certificate.name = name, error = %error, "the certificate of a route cannot be used");
    }
    Arc::new(set)
}
