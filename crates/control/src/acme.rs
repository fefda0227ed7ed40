//! Certificates of `tls: auto`: which hosts need one, where it is kept, and when the next order is due. Pure; `server` talks to the issuer.

use std::collections::BTreeMap;

use api::time::Time;
pub use model::routing::route::certificate_secret as secret_id;
use model::{
    app::{Route, RouteTls},
    id::{AppId, Digest, Name, ObjectId, Timestamp},
};
use state::{
    AppFeature, SecretRecord, State,
    command::{AcmeFailureCause, ObjectMetadata, SecretKind},
    record::AcmeFailure,
};

/// The annotation of an ordered certificate with its host.
const HOST_ANNOTATION: &str = "shoal.dev/acme-host";

/// The annotation with the directory of its issuer.
const DIRECTORY_ANNOTATION: &str = "shoal.dev/acme-directory";

/// Minutes after the first failures, and after all later ones. Let's Encrypt allows five failed validations of a host in an hour, and
/// pauses a name after 1,152 in a row.
const RETRY_MINUTES: [u64; 9] = [1, 4, 15, 60, 60, 120, 240, 480, 1_440];

/// The most while a valid certificate runs out.
const RENEWAL_RETRY_MINUTES_MAX: u64 = 60;

/// Begins the message of a failure with `Retry-After`, before the time. Below schema 17 the time is stored only there.
const DEFERRED: &str = "the issuer takes no order before ";

/// A host that needs a certificate in a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedCertificate {
    pub host: String,
    /// When the newest revision with this host was deployed.
    pub deployed_at: Timestamp,
}

/// A stored certificate of the current issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub begins: Timestamp,
    pub ends: Timestamp,
    /// When the issuer asks for a renewal (RFC 9773).
    pub suggested: Option<(Timestamp, Timestamp)>,
}

impl Validity {
    /// Of the certificate in `record`. Issuers date the beginning back; counted from its arrival, no certificate is due at once.
    pub fn of(record: &SecretRecord, begins: Timestamp, ends: Timestamp) -> Self {
        Self { begins: record.versions.last().map_or(begins, |version| version.at.max(begins)), ends, suggested: None }
    }
}

/// The Secret that keeps the certificate of an earlier issuer until it expires, for a return to that issuer.
pub fn spare_id(namespace: &Name, host: &str, directory: &str) -> ObjectId {
    secret_id(namespace, &format!("{host} {directory}"))
}

/// The metadata of these Secrets.
pub fn secret_metadata(host: &str, directory: &str) -> ObjectMetadata {
    let annotations = [(HOST_ANNOTATION, host), (DIRECTORY_ANNOTATION, directory)];
    ObjectMetadata { annotations: annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into(), ..ObjectMetadata::default() }
}

/// The directory of the issuer from which the cluster got the certificate in `record`.
pub fn issuer_of(record: &SecretRecord) -> Option<&str> {
    let host = record.metadata.annotations.get(HOST_ANNOTATION)?;
    let (directory, namespace) = (record.metadata.annotations.get(DIRECTORY_ANNOTATION)?, &record.id.namespace);
    let is_own = record.id == secret_id(namespace, host) || record.id == spare_id(namespace, host, directory);
    (record.kind == SecretKind::Tls && is_own).then_some(directory)
}

/// The Secrets that may have a certificate for a `host` with `tls: auto`, the best first. Until the ordered one arrives, that of an
/// earlier revision serves, so that a change to `auto` interrupts nothing.
pub fn candidates<'a>(state: &'a State, app: &'a AppId, host: &'a str) -> impl Iterator<Item = ObjectId> {
    let components = state.revisions(app).rev().flat_map(|revision| &revision.frozen.spec.components);
    let earlier = components.flat_map(|component| &component.certificates).filter(move |used| used.host == host).take(1);
    let earlier = earlier.map(|used| ObjectId { namespace: app.namespace.clone(), name: used.secret.clone() });
    std::iter::once(secret_id(&app.namespace, host)).chain(earlier)
}

/// The Secret that serves a `host` with `tls: auto`.
pub fn serving_secret(state: &State, app: &AppId, host: &str) -> Option<ObjectId> {
    candidates(state, app, host).find(|id| state.secret(id).is_some_and(|record| record.kind == SecretKind::Tls))
}

/// Whether `route` has no certificate to redirect to. It then answers plain HTTP in `shoal dev`, for a local host, and if its revision is
/// exempt.
pub fn serves_plain(state: &State, app: &AppId, route: &Route) -> bool {
    route.tls == Some(RouteTls::Auto) && route.https.is_none() && serving_secret(state, app, &route.host).is_none()
}

/// Why this cluster orders nothing.
pub fn obstacle(state: &State) -> Option<&'static str> {
    state.is_drill().then_some("this cluster is a drill, which orders no certificates")
}

/// The hosts whose challenges the gateways answer, by their Secrets.
pub fn wanted(state: &State) -> BTreeMap<ObjectId, WantedCertificate> {
    let mut wanted = BTreeMap::new();
    for app in state.apps_with(AppFeature::AcmeHost) {
        // Gateways have the routes of a release from its first stage on.
        let released = app.release.as_ref().filter(|release| release.is_gated() && app.is_switching()).map(|_| app.wanted);
        let revisions = app.routed_revision().into_iter().chain(released).filter_map(|number| state.revision(&app.id, number));
        for (revision, host) in revisions.flat_map(|revision| revision.frozen.acme_hosts().iter().map(move |host| (revision, host))) {
            let first = || WantedCertificate { host: host.clone(), deployed_at: revision.at };
            let known = wanted.entry(secret_id(&app.id.namespace, host)).or_insert_with(first);
            known.deployed_at = known.deployed_at.max(revision.at);
        }
    }
    wanted
}

/// When to order for `wanted`, which has `stored`.
pub fn next_order(state: &State, wanted: &WantedCertificate, stored: Option<Validity>) -> Timestamp {
    let renewal = stored.map_or(Timestamp(0), |stored| renewal_time(&wanted.host, stored));
    let settings_changed_at = state.settings().map_or(Timestamp(0), |settings| settings.changed_at);
    renewal.max(
        state
            .acme_failure(&wanted.host)
            .map_or(Timestamp(0), |failure| retry_time(failure, settings_changed_at, wanted.deployed_at, stored)),
    )
}

/// Whether no order will follow the failure of `wanted`: the Cluster has returned to the issuer of `stored`.
pub fn is_failure_outdated(state: &State, wanted: &WantedCertificate, stored: Option<Validity>, now: Timestamp) -> bool {
    let is_changed =
        state.acme_failure(&wanted.host).zip(state.settings()).is_some_and(|(failure, settings)| settings.changed_at > failure.at);
    is_changed && next_order(state, wanted, stored) > now
}

/// Within the issuer's window, or shortly before two thirds of the lifetime. The host decides where, so that certificates of one day
/// are not renewed together, and every leader finds the same time.
fn renewal_time(host: &str, Validity { begins, ends, suggested }: Validity) -> Timestamp {
    let lifetime = ends.millis_since(begins);
    let (from, until) = suggested.map_or((begins.0 + lifetime * 19 / 30, begins.0 + lifetime * 2 / 3), |(from, until)| (from.0, until.0));
    let share = u64::from(Digest::of(host.as_bytes()).0[0]);
    // A window that begins too late must not let it expire.
    Timestamp((from + until.saturating_sub(from) / 256 * share).min(begins.0 + lifetime * 9 / 10))
}

/// A changed Cluster may have mended the cause, and so may a new revision.
fn retry_time(failure: &AcmeFailure, settings_changed_at: Timestamp, deployed_at: Timestamp, stored: Option<Validity>) -> Timestamp {
    let minutes = match failure.count as usize {
        _ if settings_changed_at > failure.at => return failure.at,
        _ if deployed_at > failure.at => RETRY_MINUTES[0],
        count => RETRY_MINUTES[count.clamp(1, RETRY_MINUTES.len()) - 1],
    };
    let minutes = if stored.is_some_and(|stored| stored.ends > failure.at) { minutes.min(RENEWAL_RETRY_MINUTES_MAX) } else { minutes };
    let backoff = Timestamp(failure.at.0 + minutes * 60_000);
    match cause_of(failure) {
        AcmeFailureCause::Deferred { until } => backoff.max(until),
        _ => backoff,
    }
}

/// Why an order failed. A failure that was written below schema 17 has its cause only in the message.
pub(crate) fn cause_of(failure: &AcmeFailure) -> AcmeFailureCause {
    let deferred = || deferred_until(&failure.message).map(|until| AcmeFailureCause::Deferred { until });
    let by_type = || Some(cause_of_error_type(failure.message.strip_suffix(')')?.rsplit_once('(')?.1));
    failure.recorded_cause.or_else(deferred).or_else(by_type).unwrap_or(AcmeFailureCause::Other)
}

/// The cause for an ACME error type (RFC 8555, section 6.7).
pub fn cause_of_error_type(error_type: &str) -> AcmeFailureCause {
    match error_type {
        "connection" | "dns" | "unauthorized" | "incorrectResponse" | "tls" => AcmeFailureCause::Validation,
        "accountDoesNotExist" => AcmeFailureCause::AccountGone,
        _ => AcmeFailureCause::Other,
    }
}

/// The message of a failure for which the issuer has named a time.
pub fn deferral(until: Timestamp, reason: &str) -> String {
    format!("{DEFERRED}{}; {reason}", Time::from(until))
}

/// The time in a [`deferral`].
fn deferred_until(message: &str) -> Option<Timestamp> {
    let (time, _) = message.strip_prefix(DEFERRED)?.split_once(';')?;
    serde_json::from_value::<Time>(time.into()).ok().map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;

    #[test]
    fn renews_when_the_issuer_asks_and_else_before_two_thirds() {
        let check = |suggested: Option<(u64, u64)>, expected: std::ops::RangeInclusive<u64>| {
            let suggested = suggested.map(|(from, until)| (Timestamp(from * DAY), Timestamp(until * DAY)));
            let stored = Validity { begins: Timestamp(100 * DAY), ends: Timestamp(190 * DAY), suggested };
            let days: Vec<u64> = (0..50).map(|host| renewal_time(&format!("{host}.example"), stored).0 / DAY).collect();
            assert_eq!((days.iter().min(), days.iter().max()), (Some(expected.start()), Some(expected.end())), "{suggested:?}");
        };
        check(None, 157..=159);
        check(Some((120, 122)), 120..=121);
        check(Some((1, 2)), 1..=1);
        check(Some((200, 300)), 181..=181);
        check(Some((130, 120)), 130..=130);
    }

    #[test]
    fn waits_longer_after_each_failure_until_something_changes() {
        let check = |count: u32, settings: u64, deployed: u64, minutes: u64| {
            let failure = AcmeFailure { at: Timestamp(1_000), count, message: String::new(), recorded_cause: None };
            assert_eq!(
                retry_time(&failure, Timestamp(settings), Timestamp(deployed), None),
                Timestamp(1_000 + minutes * 60_000),
                "{count}"
            );
        };
        [(1, 1), (2, 4), (3, 15), (4, 60), (900, 1_440)].into_iter().for_each(|(count, minutes)| check(count, 0, 0, minutes));
        check(4, 2_000, 0, 0);
        check(4, 0, 2_000, 1);
        let valid = Some(Validity { begins: Timestamp(0), ends: Timestamp(DAY), suggested: None });
        let failure = |count, message| AcmeFailure { at: Timestamp(0), count, message, recorded_cause: None };
        assert_eq!(retry_time(&failure(900, String::new()), Timestamp(0), Timestamp(0), valid), Timestamp(DAY / 24));
        assert_eq!(retry_time(&failure(1, deferral(Timestamp(DAY), "a; b")), Timestamp(0), Timestamp(9), valid), Timestamp(DAY));
    }

    #[test]
    fn the_message_decides_only_without_a_recorded_cause() {
        let deferred = AcmeFailureCause::Deferred { until: Timestamp(DAY) };
        for (message, recorded_cause, expected) in [
            ("the issuer said: no address (dns)", None, AcmeFailureCause::Validation),
            ("the issuer said: no address (dns)", Some(deferred), deferred),
            ("connection refused (os error 111)", None, AcmeFailureCause::Other),
        ] {
            assert_eq!(cause_of(&AcmeFailure { at: Timestamp(0), count: 1, message: message.into(), recorded_cause }), expected);
        }
    }
}
