//! Resolves the name of a target and checks its servers. Each target and each server has its own task, so that a slow
//! lookup or check delays no other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::future::join_all;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use model::{Code, health::HttpCheck};
use runtime::TargetError;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::{
    connection::{Connection, closed_early},
    headers,
    health::CheckFailure,
    limits::{BUFFER_BYTES_MAX, CHECK_INTERVAL, CLOSE_WAIT, FAILURES_MAX, RESOLVE_INTERVAL},
    servers::{Server, ServerSet, Target},
};

pub struct Monitor {
    target: Arc<Target>,
    set: Arc<ServerSet>,
    /// Each with the task that checks it.
    servers: BTreeMap<IpAddr, (Arc<Server>, AbortOnDropHandle<()>)>,
}

impl Monitor {
    pub fn new(target: Arc<Target>, set: Arc<ServerSet>) -> Self {
        Self { target, set, servers: BTreeMap::new() }
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        let mut resolve_at = Instant::now();
        loop {
            if Instant::now() >= resolve_at || !self.set.is_up(&self.target) {
                let resolved = self.target.context.connector.resolve(&self.target.url).await;
                self.apply_lookup(resolved).await;
                self.target.checked.cancel();
                resolve_at = Instant::now() + RESOLVE_INTERVAL;
            }
            self.servers.values().for_each(|(server, _)| server.prune_idle());
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The servers outlast a failure of the resolver. They do not outlast their name: another service may get the address.
    async fn apply_lookup(&mut self, resolved: Result<Vec<IpAddr>, TargetError>) {
        if let Ok(addresses) = &resolved {
            self.set_addresses(addresses.iter().copied().collect()).await;
        }
        let unknown = || TargetError::new(Code::E0521, "the name is not known");
        let error = self.servers.is_empty().then(|| Arc::new(resolved.err().unwrap_or_else(unknown)));
        if self.target.lookup_error.swap(error.clone()) != error {
            if let Some(error) = error {
                self.target.context.log(None, format!("target {} is failing: {error}", self.target.url));
            }
            self.target.context.changed.notify_one();
        }
    }

    /// The old servers get the requests until the new servers have been checked.
    async fn set_addresses(&mut self, addresses: BTreeSet<IpAddr>) {
        if self.servers.keys().eq(&addresses) {
            return;
        }
        let added: Vec<_> = addresses
            .iter()
            .filter(|address| !self.servers.contains_key(*address))
            .map(|address| Arc::new(Server::new(self.target.clone(), *address)))
            .collect();
        let checks: Vec<_> = added.iter().map(Arc::as_ref).map(check).collect();
        join_all(checks).await;
        self.servers.retain(|address, _| addresses.contains(address));
        for server in added {
            let task = AbortOnDropHandle::new(tokio::spawn(check_periodically(server.clone())));
            self.servers.insert(server.address, (server, task));
        }
        self.set.replace(&self.target, &self.servers.values().map(|(server, _)| server.clone()).collect::<Vec<_>>());
    }
}

async fn check_periodically(server: Arc<Server>) {
    let interval = server.target.context.check.as_ref().map_or(CHECK_INTERVAL, |check| check.interval.duration());
    let mut checked_at = Instant::now();
    loop {
        sleep(interval.saturating_sub(checked_at.elapsed()).min(CHECK_INTERVAL)).await;
        let is_failing = server.health().error().is_some();
        if is_failing || checked_at.elapsed() >= interval {
            check(&server).await;
            checked_at = Instant::now();
        }
    }
}

async fn check(server: &Server) {
    match probe(server).await {
        Ok(()) => server.update_health(|health| health.check_passed(Instant::now())),
        Err((failure, error)) => {
            server.target.counters.failed_checks.fetch_add(1, Relaxed);
            let unhealthy_after = server.target.context.check.as_ref().map_or(FAILURES_MAX, |check| check.unhealthy_after);
            server.update_health(|health| health.check_failed(failure, error, unhealthy_after));
        }
    }
}

/// Uses a new connection, so that it also tests the listener and the egress rules.
async fn probe(server: &Server) -> Result<(), (CheckFailure, TargetError)> {
    let context = &server.target.context;
    let mut connection = server.connect(context.protocol, false).await?;
    connection.close_gracefully();
    if let Some(check) = &context.check {
        let failed = |how| TargetError::new(Code::E0521, format!("the health check GET {} {how}", check.path));
        return match send_check(&server.target, connection, check).await {
            // Many servers redirect a request without a session.
            Ok(status) if status.is_success() || status.is_redirection() => Ok(()),
            Ok(status) => Err((CheckFailure::ErrorStatus, failed(format!("answered {}", status.as_u16())))),
            Err(how) => Err((CheckFailure::NoResponse, failed(how))),
        };
    }
    // Only in doubt, because an open connection occupies a whole process of some servers.
    let is_clean = server.health().is_clean();
    if !is_clean {
        sleep(CLOSE_WAIT).await;
    }
    if connection.is_closed() { Err((CheckFailure::NoConnection, closed_early())) } else { Ok(()) }
}

async fn send_check(target: &Target, mut connection: Connection, check: &HttpCheck) -> Result<StatusCode, String> {
    let own_address = connection.socket.own_address().map_err(|error| format!("failed: {error}"))?;
    let request = headers::check(target, Method::GET, &check.path, own_address).map_err(|_| "has an invalid path".to_owned())?;
    let deadline = Instant::now() + check.timeout.duration();
    let sent =
        timeout_at(deadline, connection.send(request, None)).await.map_err(|_| format!("had no response within {}", check.timeout))?;
    let response = sent.map_err(|failed| format!("failed: {}", failed.error.message))?;
    let status = response.status();
    // A server logs an error when its response is not read.
    let mut body = Limited::new(response.into_body(), BUFFER_BYTES_MAX);
    while matches!(timeout_at(deadline, body.frame()).await, Ok(Some(Ok(_)))) {}
    Ok(status)
}

#[cfg(test)]
mod tests {
    use logs::{LogConfig, LogRate, LogStore};
    use model::{egress::Egress, id::RevisionNumber, upstream::Protocol};
    use runtime::{LogRecord, LogSink, Runtime, Settings};
    use tokio::{net::TcpListener, sync::Semaphore};

    use super::*;
    use crate::upstream::{budget::Budget, health::Availability, servers::UpstreamContext};

    struct NoGuests;

    impl LogSink for NoGuests {
        fn write(&self, _: LogRecord) {}
    }

    fn monitor(url: &str, rules: &[String], directory: &std::path::Path) -> Monitor {
        let runtime = Runtime::start(&Settings::for_this_machine(), Arc::new(NoGuests)).unwrap();
        let egress = Egress::allowing(rules.iter().map(|rule| rule.parse().unwrap()).collect());
        let context = UpstreamContext {
            component: "shop/legacy".parse().unwrap(),
            revision: RevisionNumber(1),
            protocol: Protocol::Http1,
            check: None,
            check_host: None,
            connections: Budget::new(Arc::new(Semaphore::new(0))),
            upload_memory: Budget::new(Arc::new(Semaphore::new(0))),
            connector: runtime.target_connector(egress, Default::default()),
            logs: Arc::new(LogStore::start(LogConfig::new(directory.to_owned(), "node".to_owned(), LogRate::standard())).unwrap()),
            changed: Arc::default(),
            offers_connection_auth: false.into(),
        };
        Monitor::new(Arc::new(Target::new(url.parse().unwrap(), Arc::new(context))), Arc::default())
    }

    #[tokio::test]
    async fn servers_follow_the_name_within_the_egress_rules() {
        let [first, second, protected] = [2, 3, 4].map(|last| IpAddr::from([127, 81, 0, last]));
        let listener = TcpListener::bind((first, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let _second = TcpListener::bind((second, port)).await.unwrap();
        let forbidden = TcpListener::bind((protected, port)).await.unwrap().into_std().unwrap();
        let rules = ["old.test".to_owned(), first.to_string(), second.to_string()].map(|host| format!("http://{host}:{port}"));
        let directory = tempfile::tempdir().unwrap();
        let mut monitor = monitor(&rules[0], &rules, directory.path());
        let outage = || Err(TargetError::new(Code::E0521, "the resolver failed"));
        for (resolved, picked, code) in [
            (outage(), None, Some(Code::E0521)),
            (Ok(vec![first]), Some(first), None),
            (Ok(vec![second]), Some(second), None),
            (outage(), Some(second), None),
            (Ok(vec![protected]), None, Some(Code::E0525)),
            (Ok(vec![protected, first]), Some(first), Some(Code::E0525)),
            (Ok(Vec::new()), None, Some(Code::E0521)),
        ] {
            monitor.apply_lookup(resolved.clone()).await;
            assert_eq!(monitor.set.pick(&[], Availability::Unhealthy).map(|lease| lease.0.address), picked, "{resolved:?}");
            assert_eq!(monitor.set.error(&monitor.target).map(|error| error.code), code, "{resolved:?}");
        }
        assert!(forbidden.accept().is_err(), "the protected address got a connection");
    }

    #[tokio::test]
    async fn a_drill_neither_resolves_nor_connects() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap().into_std().unwrap();
        let (address, directory) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
        let target = monitor(&format!("http://{address}"), &[], directory.path()).target;
        assert_eq!(target.context.connector.resolve(&target.url).await.unwrap_err().code, Code::E0525);
        assert_eq!(probe(&Server::new(target, address.ip())).await.unwrap_err().1.code, Code::E0525);
        assert!(listener.accept().is_err());
    }
}
