//! The `tcp` rules of a program at work. A socket knows only addresses, so the program remembers the names that resolved
//! to them.

use std::{
    collections::VecDeque,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Instant,
};

use antidote::Mutex;
use futures_util::FutureExt as _;
use model::egress::Scheme;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    capabilities::{
        denial_log::DenialLog,
        http::{EgressGrant, connector::ConnectError, denial_text, destination::Destination, resolver::ResolverFailure},
    },
    limits,
    logs::SandboxLog,
};

pub(crate) struct TcpEgress {
    egress: Arc<EgressGrant>,
    /// Oldest first.
    resolved: Mutex<VecDeque<Resolved>>,
}

#[derive(Clone)]
struct Resolved {
    address: IpAddr,
    name: String,
    at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookupError {
    Denied,
    InvalidName,
    Unresolvable,
    Temporary,
    Permanent,
}

/// Bytes of a name in DNS.
const NAME_BYTES_MAX: usize = 254;

impl TcpEgress {
    pub(crate) fn new(egress: Arc<EgressGrant>) -> Self {
        Self { egress, resolved: Mutex::default() }
    }

    /// Whether a rule or a link gives a socket anything to connect to.
    pub(super) fn has_destinations(&self) -> bool {
        self.egress.rules().allows_tcp() || self.egress.has_links()
    }

    pub(super) fn try_reserve(&self) -> Option<[OwnedSemaphorePermit; 2]> {
        self.egress.connector().try_reserve()
    }

    pub(super) fn connections_max(&self) -> usize {
        self.egress.connections_max()
    }

    /// Logs a denial for which the port is not known.
    pub(super) fn deny(&self, denials: &DenialLog, log: &SandboxLog, what: &str, host: &str) {
        self.egress.count_denial();
        denials.log(log, || {
            let known = self.egress.rules().allow.iter().map(|rule| format!("\"{rule}\""));
            let rules: Vec<String> = known.chain([format!("\"tcp://{host}:PORT\"")]).collect();
            let component = log.component();
            format!("E0313: {what} denied: no rule of `{component}` allows it; in the component, complete this line:\n  egress: {{allow: [{}]}}", rules.join(", "))
        });
    }

    /// The addresses of `name`. A lookup leaves the machine, so it needs a rule that could match.
    pub(super) async fn resolve(
        self: Arc<Self>,
        name: String,
        denials: Arc<DenialLog>,
        log: SandboxLog,
    ) -> Result<Vec<IpAddr>, LookupError> {
        if let Ok(address) = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            return Ok(vec![address]);
        }
        let name = ascii_name(&name).ok_or(LookupError::InvalidName)?;
        if let Some(address) = self.egress.link_address(&name) {
            return Ok(vec![address]);
        }
        if !self.egress.rules().may_resolve(&name) {
            if let Some(advice) = self.egress.link_advice(log.component(), &name) {
                self.egress.count_denial();
                denials.log(&log, || format!("E0313: looking up `{name}` denied: {advice}"));
                return Err(LookupError::Denied);
            }
            // A rule with a name never reaches loopback.
            let host = if name == "localhost" || name.ends_with(".localhost") { "127.0.0.1" } else { &name };
            self.deny(&denials, &log, &format!("looking up `{name}`"), host);
            return Err(LookupError::Denied);
        }
        log.update_start_record(|record| record.attempted(name.clone()));
        match self.egress.connector().resolve(name.clone()).await.unwrap_or(Err(ConnectError::TaskEnded)) {
            Ok(addresses) => {
                log.update_start_record(|record| record.reached(&name));
                Ok(self.remember(&name, addresses))
            }
            Err(error) => {
                denials.log(&log, || format!("looking up `{name}` failed: {error}"));
                Err(lookup_error(&error))
            }
        }
    }

    fn remember(&self, name: &str, addresses: Vec<IpAddr>) -> Vec<IpAddr> {
        let addresses: Vec<IpAddr> = addresses.iter().map(IpAddr::to_canonical).collect();
        let mut resolved = self.resolved.lock();
        resolved.retain(|known| known.name != name || !addresses.contains(&known.address));
        resolved.extend(addresses.iter().map(|address| Resolved { address: *address, name: name.to_owned(), at: Instant::now() }));
        let surplus = resolved.len().saturating_sub(limits::RESOLVED_ADDRESSES_MAX);
        resolved.drain(..surplus);
        addresses
    }

    /// `HOST:PORT`, the same for all addresses of a server: clients try them in turn, and need only one to accept.
    fn server_name(&self, address: SocketAddr) -> String {
        let (ip, port) = (address.ip().to_canonical(), address.port());
        if ip.is_loopback() {
            return format!("localhost:{port}");
        }
        let resolved = self.resolved.lock();
        let name = resolved.iter().filter(|known| known.address == ip).map(|known| &known.name).min();
        name.map_or_else(|| SocketAddr::new(ip, port).to_string(), |name| format!("{name}:{port}"))
    }

    pub(super) fn connected(&self, address: SocketAddr, log: &SandboxLog) {
        log.update_start_record(|record| record.reached(&self.server_name(address)));
    }

    /// Whether a rule allows `address`, by itself or under a name that resolved to it. Checks in a task, because wasmtime
    /// needs a future that is `Sync`.
    pub(super) fn may_connect(
        &self,
        address: SocketAddr,
        denials: Arc<DenialLog>,
        log: SandboxLog,
    ) -> impl Future<Output = bool> + Send + Sync + use<> {
        let ip = address.ip().to_canonical();
        let names: Vec<Resolved> = {
            let resolved = self.resolved.lock();
            resolved.iter().rev().filter(|known| known.address == ip).cloned().collect()
        };
        let server = self.server_name(address);
        let egress = Arc::clone(&self.egress);
        egress.count_call();
        let check = AbortOnDropHandle::new(self.egress.connector().executor().spawn(async move {
            let mut first_refusal = None;
            let resolve = |name| egress.connector().resolve(name).map(|found| found.ok()?.ok());
            for host in current_names(names, Instant::now(), resolve).await.into_iter().chain([ip.to_string()]) {
                let destination = Destination { scheme: Scheme::Tcp, host, port: address.port() };
                let Err(error) = egress.connector().check_address(&destination, ip).await else {
                    log.update_start_record(|record| record.attempted(server));
                    return true;
                };
                first_refusal.get_or_insert((destination, error));
            }
            egress.count_denial();
            denials.log(&log, || match first_refusal.expect("the address itself was checked") {
                (destination, ConnectError::Denied(denied)) => denial_text(log.component(), egress.rules(), &destination, &denied),
                (destination, error) => format!("a connection to {destination} failed: {error}"),
            });
            false
        }));
        async move { check.await.unwrap_or(false) }
    }
}

/// The names that still stand for their address. Only if all lookups have expired are they repeated: a program may look a name up once,
/// at its top level, and connect to the address much later.
async fn current_names<F>(names: Vec<Resolved>, now: Instant, resolve: impl Fn(String) -> F) -> Vec<String>
where
    F: Future<Output = Option<Vec<IpAddr>>>,
{
    let (mut current, expired): (Vec<_>, Vec<_>) = names.into_iter().partition(|known| now - known.at < limits::RESOLVED_ADDRESS_LIFE);
    for known in expired {
        if current.is_empty() && resolve(known.name.clone()).await.iter().flatten().any(|found| found.to_canonical() == known.address) {
            current.push(known);
        }
    }
    current.into_iter().map(|known| known.name).collect()
}

/// `name` as DNS and the rules have it: in lower case, and with Unicode labels in their ASCII form (IDNA).
fn ascii_name(name: &str) -> Option<String> {
    // A character has four bytes at most, and encoding a label takes quadratic time.
    if name.len() > 4 * NAME_BYTES_MAX {
        return None;
    }
    let name = if name.is_ascii() { name.to_ascii_lowercase() } else { idna::domain_to_ascii(name).ok()? };
    let is_name = name.bytes().all(|letter| letter.is_ascii_alphanumeric() || b".-_".contains(&letter));
    (is_name && (1..=NAME_BYTES_MAX).contains(&name.len())).then_some(name)
}

fn lookup_error(error: &ConnectError) -> LookupError {
    let ConnectError::Lookup(error) = error else { return LookupError::Temporary };
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(ResolverFailure::Temporary) => LookupError::Temporary,
        Some(ResolverFailure::Permanent) => LookupError::Permanent,
        Some(ResolverFailure::UnknownName) | None => LookupError::Unresolvable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_expired_name_counts_only_if_it_still_has_the_address() {
        let (address, other, at) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]), Instant::now());
        let later = at + limits::RESOLVED_ADDRESS_LIFE;
        for (now, answer, expected) in
            [(at, None, 1), (later, Some(vec![other, address]), 1), (later, Some(vec![other]), 0), (later, None, 0)]
        {
            let names = vec![Resolved { address, name: "db".to_owned(), at }];
            assert_eq!(current_names(names, now, |_| std::future::ready(answer.clone())).await.len(), expected, "{answer:?}");
        }
    }

    #[test]
    fn converts_names_to_ascii() {
        for (name, expected) in [
            ("DB.example.", Some("db.example.")),
            ("_sql.example", Some("_sql.example")),
            ("Bücher.example", Some("xn--bcher-kva.example")),
            ("例え。テスト", Some("xn--r8jz45g.xn--zckzah")),
            ("bü cher.example", None),
            ("db.example:5432", None),
            ("", None),
            (&"ü.".repeat(100), None),
        ] {
            assert_eq!(ascii_name(name).as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn tells_a_dns_outage_from_a_missing_name() {
        let of_code = |code| lookup_error(&ConnectError::Lookup(std::io::Error::other(ResolverFailure::of_code(code))));
        assert_eq!(of_code(libc::EAI_NONAME), LookupError::Unresolvable);
        assert_eq!(of_code(libc::EAI_NODATA), LookupError::Unresolvable);
        assert_eq!(of_code(libc::EAI_AGAIN), LookupError::Temporary);
        assert_eq!(of_code(libc::EAI_SYSTEM), LookupError::Temporary);
        assert_eq!(of_code(libc::EAI_FAIL), LookupError::Permanent);
        assert_eq!(lookup_error(&ConnectError::LookupTimeout), LookupError::Temporary);
    }
}
