//! Checks that the certificates of routes cover their hosts, before anything is written. Existing routes are not
//! rejected again. Reads names and dates of a certificate, never its key.

use std::{collections::BTreeSet, sync::Arc};

use api::{
    time::Time,
    v1::{CertificateView, ErrorDetail},
};
use certificates::CertificateInfo;
use data_encoding::BASE64;
use model::{
    Code,
    app::{App, Route},
    id::{ComponentId, ObjectId, Timestamp},
    manifest::Document,
    object::{SecretType, TLS_CERTIFICATE},
    problem::Problem,
};
use state::{AppRecord, Revision, SecretRecord, State, command::SecretKind};
use transport::ClusterKey;

use crate::admission::{
    documents::ValidatedRequest,
    limits::HOSTS_SHOWN_MAX,
    secret_values::{self, EncodedValues},
};

/// A certificate that has just been issued may start by a clock that is ahead of this server's.
const ISSUER_CLOCK_AHEAD_SECONDS_MAX: i64 = 300;

pub struct CertificateChecker<'a> {
    pub state: &'a State,
    pub parsed: &'a dyn Fn(&Revision) -> Option<Arc<App>>,
    /// Opens the Secrets of the state.
    pub key: &'a ClusterKey,
    pub now: Timestamp,
}

/// A Secret with the values of the request.
struct RequestedSecret {
    kind: SecretKind,
    /// `None` if the certificate cannot be parsed. That is reported with the Secret.
    facts: Option<CertificateInfo>,
    /// The certificate differs from the stored one.
    is_changed: bool,
}

enum CertificateProblem {
    WrongType(SecretKind),
    HostNotCovered(CertificateInfo),
    /// Completes a sentence about the certificate.
    Invalid(String),
}

impl<'a> CertificateChecker<'a> {
    /// Checks the routes and Secrets of a request, except documents in `done`.
    ///
    /// # Errors
    /// Every route without a valid certificate, and every Secret that would break a route.
    pub fn check(&self, request: &ValidatedRequest, done: &BTreeSet<usize>) -> Result<(), ErrorDetail> {
        let problems: Vec<_> = self.problems(request).into_iter().filter(|(document, _)| !done.contains(document)).collect();
        if problems.is_empty() { Ok(()) } else { Err(ErrorDetail::problems(problems)) }
    }

    fn problems(&self, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
        let mut problems = Vec::new();
        for (number, document) in &request.values {
            if let Document::Secret(secret) = document {
                let chain = secret.spec.data.get(TLS_CERTIFICATE).and_then(|value| value.text());
                let requested = self.requested_secret(&secret.id(), secret.spec.kind.into(), chain.map(str::to_owned));
                // With steps the old revision goes on serving.
                let replaces = |app: &App| app.spec.rollout.effective_steps().is_empty();
                let is_asked = |app: &AppRecord| request.apps.iter().any(|one| one.app.id() == app.id && replaces(&one.app));
                problems.extend(self.secret_problem(&secret.id(), &requested, is_asked).map(|problem| (*number, problem)));
            }
        }
        for one in &request.apps {
            problems.extend(self.app_problems(&one.app, request).into_iter().map(|problem| (one.document, problem)));
        }
        problems
    }

    fn app_problems(&self, app: &App, request: &ValidatedRequest) -> Vec<Problem> {
        let before = self.state.app(&app.id()).filter(|record| !record.is_deleting).and_then(|record| self.desired_app(record));
        let of_route = |(component, index, route): (ComponentId, usize, &Route)| {
            self.route_problem(app, (&component, index, route), before.as_deref(), request)
        };
        routes(app).into_iter().filter_map(of_route).collect()
    }

    /// Checks an app before a rollback: its Secrets may have changed since.
    ///
    /// # Errors
    /// Every route whose certificate no longer covers its host.
    pub fn check_rollback(&self, app: &App) -> Result<(), ErrorDetail> {
        let problems = self.app_problems(app, &ValidatedRequest::default());
        if problems.is_empty() { Ok(()) } else { Err(ErrorDetail::problems(problems.into_iter().map(|problem| (0, problem)).collect())) }
    }

    /// Checks a single Secret.
    ///
    /// # Errors
    /// The new certificate is not valid now, or would break a route.
    pub fn check_secret(&self, id: &ObjectId, kind: SecretKind, data: &EncodedValues) -> Result<(), ErrorDetail> {
        let requested = self.requested_secret(id, kind, decode_chain(data));
        self.secret_problem(id, &requested, |_| false).map_or(Ok(()), |problem| Err(ErrorDetail::problems(vec![(0, problem)])))
    }

    fn requested_secret(&self, id: &ObjectId, kind: SecretKind, chain: Option<String>) -> RequestedSecret {
        let before = self.state.secret(id).and_then(|record| self.chain(record));
        let facts = chain.as_deref().filter(|_| kind == SecretKind::Tls).and_then(|chain| CertificateInfo::parse(chain).ok());
        RequestedSecret { kind, facts, is_changed: before != chain }
    }

    /// The stored certificate chain.
    fn chain(&self, record: &SecretRecord) -> Option<String> {
        decode_chain(&secret_values::open(self.key, record, record.versions.last()?.number)?.0)
    }

    /// The problem of `requested` with the routes of all apps except those that the same request replaces, which are checked on
    /// their own.
    fn secret_problem(&self, id: &ObjectId, requested: &RequestedSecret, is_asked: impl Fn(&AppRecord) -> bool) -> Option<Problem> {
        if let Some(CertificateProblem::Invalid(why)) =
            requested.facts.as_ref().filter(|_| requested.is_changed).and_then(|facts| self.validity_problem(facts))
        {
            let problem = Problem::new(Code::E0513, format!("the certificate of the Secret `{id}` {why}"));
            return Some(problem.at("spec.data").help("provide a valid certificate"));
        }
        let facts = requested.facts.as_ref().filter(|_| requested.is_changed)?;
        let apps = self.state.apps().filter(|app| app.id.namespace == id.namespace && !app.is_deleting && !is_asked(app));
        let names = |revision: &&Revision| {
            revision.frozen.spec.components.iter().any(|component| component.certificates.iter().any(|used| used.secret == id.name))
        };
        let held = |app: &'a AppRecord| app.reachable_revisions().filter_map(|number| self.state.revision(&app.id, number));
        let revisions = apps.flat_map(held).filter(names);
        for app in revisions.filter_map(self.parsed) {
            let broken = routes(&app).into_iter().find(|(_, _, route)| uses_secret(route, id) && !facts.covers(&route.host));
            let Some((component, _, Route { host, .. })) = broken else { continue };
            let answers = format!("`{component}` answers for `{host}` with the certificate of the Secret `{id}`");
            let help = format!("provide a certificate that covers `{host}`, or first change the app to use another Secret");
            return Some(
                Problem::new(Code::E0513, format!("{answers}, and the new one is for {}", shown_hosts(facts))).at("spec.data").help(help),
            );
        }
        None
    }

    /// The problem of a requested route with its certificate.
    fn route_problem(
        &self,
        app: &App,
        (component, index, route): (&ComponentId, usize, &Route),
        before: Option<&App>,
        request: &ValidatedRequest,
    ) -> Option<Problem> {
        let id = ObjectId { namespace: app.metadata.namespace.clone(), name: route.tls_secret()?.clone() };
        let secret = request.values.iter().find_map(|(_, document)| match document {
            Document::Secret(secret) if secret.id() == id => Some(secret),
            _ => None,
        });
        let requested = match secret {
            Some(secret) => {
                let chain = secret.spec.data.get(TLS_CERTIFICATE).and_then(|value| value.text());
                self.requested_secret(&id, secret.spec.kind.into(), chain.map(str::to_owned))
            }
            // A missing Secret is reported with the other missing references.
            None => {
                let record = self.state.secret(&id)?;
                RequestedSecret { is_changed: false, ..self.requested_secret(&id, record.kind, self.chain(record)) }
            }
        };
        // An existing route stays valid with an expired certificate. Otherwise the app could not be changed until the
        // certificate is renewed.
        let is_so =
            before.is_some_and(|before| routes(before).iter().any(|(_, _, known)| known.host == route.host && uses_secret(known, &id)));
        let at = format!("spec.components.{}.routes[{index}].tls.secret", component.component);
        let problem = match self.certificate_problem(&requested, route, requested.is_changed || !is_so)? {
            CertificateProblem::WrongType(kind) => {
                let message = format!("the Secret `{id}` is of type {} and has no certificate for `{}`", kind.as_str(), route.host);
                Problem::new(Code::E0513, message).help(format!("use a Secret of type {}", SecretType::Tls.as_str()))
            }
            CertificateProblem::HostNotCovered(facts) => {
                let refused = facts.describe_invalid_names().map(|names| format!("; clients refuse {names}")).unwrap_or_default();
                let message =
                    format!("the certificate of the Secret `{id}` is for {}, and not for `{}`{refused}", shown_hosts(&facts), route.host);
                Problem::new(Code::E0513, message).help("use a Secret whose certificate covers this host")
            }
            // Reported for the Secret in the same request.
            CertificateProblem::Invalid(_) if requested.is_changed => return None,
            CertificateProblem::Invalid(why) => {
                let message = format!("the certificate of the Secret `{id}` {why}");
                let typed = format!("{}{}", id.name, id.namespace.within());
                Problem::new(Code::E0513, message).help(format!("renew it: shoal secret set {typed} --cert FILE --key FILE"))
            }
        };
        Some(problem.at(at))
    }

    /// Host and validity are checked only if `is_news`.
    fn certificate_problem(&self, secret: &RequestedSecret, route: &Route, is_news: bool) -> Option<CertificateProblem> {
        if secret.kind != SecretKind::Tls {
            return Some(CertificateProblem::WrongType(secret.kind));
        }
        let facts = secret.facts.as_ref().filter(|_| is_news)?;
        if facts.covers(&route.host) { self.validity_problem(facts) } else { Some(CertificateProblem::HostNotCovered(facts.clone())) }
    }

    fn validity_problem(&self, facts: &CertificateInfo) -> Option<CertificateProblem> {
        let now = i64::try_from(self.now.0 / 1_000).unwrap_or(i64::MAX);
        let expired = (facts.not_after <= now).then(|| format!("expired at {}", date(facts.not_after)));
        let is_early = facts.not_before.saturating_sub(ISSUER_CLOCK_AHEAD_SECONDS_MAX) > now;
        expired.or_else(|| is_early.then(|| format!("is not valid before {}", date(facts.not_before)))).map(CertificateProblem::Invalid)
    }

    fn desired_app(&self, record: &AppRecord) -> Option<Arc<App>> {
        (self.parsed)(self.state.revision(&record.id, record.wanted)?)
    }
}

/// The certificate of a `tls` Secret for lists. `None` for other types and for unreadable ones.
pub fn certificate_view(key: &ClusterKey, record: &SecretRecord) -> Option<CertificateView> {
    let facts = certificate_facts(key, record)?;
    Some(CertificateView { begins_at: time(facts.not_before), expires_at: time(facts.not_after), hosts: facts.hosts })
}

fn certificate_facts(key: &ClusterKey, record: &SecretRecord) -> Option<CertificateInfo> {
    CertificateInfo::parse(&stored_chain(key, record)?).ok()
}

/// The newest certificate chain of a `tls` Secret.
pub fn stored_chain(key: &ClusterKey, record: &SecretRecord) -> Option<String> {
    let newest = record.versions.last().filter(|_| record.kind == SecretKind::Tls)?;
    decode_chain(&secret_values::open(key, record, newest.number)?.0)
}

fn time(seconds: i64) -> Time {
    Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000)).into()
}

fn date(seconds: i64) -> String {
    time(seconds).to_string()
}

fn decode_chain(data: &EncodedValues) -> Option<String> {
    String::from_utf8(BASE64.decode(data.get(TLS_CERTIFICATE)?.as_bytes()).ok()?).ok()
}

/// The routes of `app`, each with its index in the component.
fn routes(app: &App) -> Vec<(ComponentId, usize, &Route)> {
    app.routes().map(|(name, index, route)| (app.id().component(name.clone()), index, route)).collect()
}

fn uses_secret(route: &Route, id: &ObjectId) -> bool {
    route.tls_secret() == Some(&id.name)
}

fn shown_hosts(facts: &CertificateInfo) -> String {
    let mut shown: Vec<_> = facts.hosts.iter().take(HOSTS_SHOWN_MAX).map(|host| format!("`{host}`")).collect();
    if facts.hosts.len() > HOSTS_SHOWN_MAX {
        shown.push(format!("{} more", facts.hosts.len() - HOSTS_SHOWN_MAX));
    }
    shown.join(", ")
}

#[cfg(test)]
mod tests;
