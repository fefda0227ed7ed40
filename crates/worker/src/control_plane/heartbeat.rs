//! Delivers load reports, which are the heartbeat of the node: to the worker's own server, and to another one while
//! that is late. Owns the decision to leave a server that does not answer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::{load::LOAD_PATH, pace::Pace};
use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{Request, header};
use http_body_util::Full;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use transport::{Channel, ChannelConfig};

use crate::{
    control_plane::{
        ControlPlaneClient,
        connection::{ControlPlaneTransport, send_over},
        servers::{Connection, Server},
    },
    limits::SPARE_CONNECTION_IDLE_MAX,
};

/// How the worker's own server takes heartbeats.
#[derive(Debug, Clone)]
struct OwnServer {
    /// None for the control plane of this node.
    connection: Option<Arc<Connection>>,
    standing: Standing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    OnTime,
    /// It accepted the last heartbeat, but late.
    Slow,
    /// It has accepted none since one was late or failed at this time.
    Unanswered(Instant),
}

impl Standing {
    fn after_miss(self, now: Instant) -> Self {
        if matches!(self, Self::Unanswered(_)) { self } else { Self::Unanswered(now) }
    }

    fn after_acceptance(took: Duration, pace: Pace) -> Self {
        if took < pace.heartbeat_late_after() { Self::OnTime } else { Self::Slow }
    }

    /// Counts from when the miss was noticed, so that a pause of the worker is not held against the server.
    fn lost_at(self, pace: Pace) -> Option<Instant> {
        let Self::Unanswered(since) = self else { return None };
        Some(since + (pace.server_silence_max() - pace.heartbeat_late_after()))
    }

    fn is_lost(self, now: Instant, pace: Pace) -> bool {
        self.lost_at(pace).is_some_and(|at| now >= at)
    }
}

/// Sends the newest of `reports`, which are JSON, until their sender is gone.
pub async fn deliver(control: &ControlPlaneClient, reports: watch::Receiver<Bytes>) {
    let own = watch::Sender::new(OwnServer { connection: None, standing: Standing::OnTime });
    tokio::select! {
        () = send_to_own(control, reports.clone(), &own) => {}
        () = send_to_others(control, reports, own.subscribe()) => {}
    }
}

/// One heartbeat at a time. A late one is still waited for: its answer tells a slow server from a lost one.
async fn send_to_own(control: &ControlPlaneClient, mut reports: watch::Receiver<Bytes>, own: &watch::Sender<OwnServer>) {
    let transport = control.transport();
    while reports.changed().await.is_ok() {
        let pace = *control.pace().borrow();
        let report = request(reports.borrow_and_update().clone());
        let connection = transport.servers().and_then(|servers| servers.connection().ok());
        own.send_modify(|own| {
            if own.connection.as_ref().is_some_and(|old| old.replaced.is_cancelled()) {
                own.standing = Standing::Slow;
            }
            own.connection.clone_from(&connection);
        });
        let note = |is_answered| _ = transport.servers().inspect(|servers| servers.set_answered(is_answered));
        let miss = || {
            note(false);
            own.send_modify(|own| own.standing = own.standing.after_miss(Instant::now()));
        };
        let begin = Instant::now();
        let attempt = timeout(pace.server_silence_max(), async {
            match (&connection, transport) {
                (Some(connection), _) => {
                    Some(connection.replaced.run_until_cancelled(send_over(&connection.channel, report)).await?.ok()?.status())
                }
                (None, ControlPlaneTransport::Socket(socket, _)) => Some(socket.send(report).await.ok()?.status()),
                (None, ControlPlaneTransport::Servers(_)) => None,
            }
        });
        tokio::pin!(attempt);
        let status = match timeout(pace.heartbeat_late_after(), &mut attempt).await {
            Ok(answered) => answered,
            Err(_) => {
                miss();
                attempt.await
            }
        };
        match status.ok().flatten() {
            Some(status) if status.is_success() => {
                note(true);
                record_acceptance(control, begin);
                if let ControlPlaneTransport::Socket(_, fallback) = transport {
                    fallback.end();
                }
                own.send_modify(|own| own.standing = Standing::after_acceptance(begin.elapsed(), pace));
            }
            status => {
                tracing::debug!(?status, "cannot send a load report");
                miss();
            }
        }
    }
}

/// Sends every heartbeat to another server too while the own one is not on time. A worker leaves its server only for one
/// that answers, so it keeps its streams when its own network is the fault.
async fn send_to_others(control: &ControlPlaneClient, mut reports: watch::Receiver<Bytes>, mut own: watch::Receiver<OwnServer>) {
    let mut channels: BTreeMap<String, (Server, Channel)> = BTreeMap::new();
    let mut last_accepted = None;
    while own.wait_for(|own| own.standing != Standing::OnTime).await.is_ok() {
        let (report, pace) = (reports.borrow_and_update().clone(), *control.pace().borrow());
        let mut others = control.other_servers();
        others.sort_by_key(|server| Some(server) != last_accepted.as_ref());
        channels.retain(|_, (server, _)| others.contains(server));
        let mut open = |server: Server| {
            let config = ChannelConfig { idle_max: Some(SPARE_CONNECTION_IDLE_MAX), ..server.channel_config(control.dialer()) };
            channels.entry(server.address.clone()).or_insert_with(|| (server, Channel::new(config))).clone()
        };
        let attempts = others.into_iter().map(&mut open).collect::<Vec<_>>().into_iter().map(|(server, channel)| {
            let report = request(report.clone());
            async move {
                timeout(pace.server_silence_max(), send_over(&channel, report)).await.ok()?.ok()?.status().is_success().then_some(server)
            }
        });
        let begin = Instant::now();
        last_accepted = first_success(attempts, pace).await.inspect(|_| record_acceptance(control, begin));
        if let (None, ControlPlaneTransport::Socket(_, fallback)) = (&last_accepted, control.transport()) {
            // No other server is better. The local control plane still has artifacts and answers local reads.
            fallback.end();
        }
        let OwnServer { connection, standing } = own.borrow().clone();
        if let Some(server) = last_accepted.as_ref().filter(|_| standing.is_lost(Instant::now(), pace)) {
            match (control.transport(), connection) {
                (ControlPlaneTransport::Socket(_, fallback), _) => fallback.follow(server, &control.dialer()),
                (ControlPlaneTransport::Servers(servers), Some(old)) if servers.replace(&old, server.clone()) => {
                    tracing::warn!(
                        from = old.server.address,
                        to = server.address,
                        "the server does not answer; switched to another server"
                    );
                    old.lost.cancel();
                }
                (ControlPlaneTransport::Servers(_), _) => {}
            }
        }
        // At the slow pace the next heartbeat may follow seconds after the own server is lost.
        let wait = standing.lost_at(pace).filter(|_| pace == Pace::Slow).and_then(|at| at.checked_duration_since(Instant::now()));
        if let Ok(Err(_)) = timeout(wait.unwrap_or(Duration::MAX), reports.changed()).await {
            return;
        }
    }
}

fn record_acceptance(control: &ControlPlaneClient, sent_at: Instant) {
    control.last_heartbeat.send_modify(|last| *last = (*last).max(Some(sent_at)));
}

/// Starts one attempt after the other, each when the one before has failed or is late.
async fn first_success<T>(mut attempts: impl Iterator<Item = impl Future<Output = Option<T>>>, pace: Pace) -> Option<T> {
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(attempts.next());
        match timeout(pace.heartbeat_late_after(), running.next()).await {
            Ok(Some(Some(success))) => return Some(success),
            Ok(None) => return None,
            Ok(Some(None)) | Err(_) => {}
        }
    }
}

fn request(report: Bytes) -> Request<Full<Bytes>> {
    let request = Request::post(LOAD_PATH).header(header::HOST, "localhost").header(header::CONTENT_TYPE, "application/json");
    request.body(Full::new(report)).expect("a constant path is one")
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn server_is_lost_after_some_seconds_without_an_acceptance() {
        let sent = Instant::now();
        let at = |millis| sent + Duration::from_millis(millis);
        let is_lost = |standing: Standing, millis| standing.is_lost(at(millis), Pace::Normal);
        let unanswered = Standing::OnTime.after_miss(at(300)).after_miss(at(1_500));
        assert!(!is_lost(unanswered, 1_999) && is_lost(unanswered, 2_000));
        let slow = Standing::after_acceptance(Duration::from_millis(1_900), Pace::Normal);
        assert!(slow == Standing::Slow && !is_lost(slow, 60_000));
        assert!(!is_lost(slow.after_miss(at(2_200)), 3_800), "an acceptance starts the time anew");
        assert_eq!(Standing::after_acceptance(Duration::from_millis(5), Pace::Normal), Standing::OnTime);

        assert_eq!(Standing::after_acceptance(Duration::from_millis(1_900), Pace::Slow), Standing::OnTime);
        let unanswered = Standing::OnTime.after_miss(at(2_000));
        assert!(!unanswered.is_lost(at(5_999), Pace::Slow) && unanswered.is_lost(at(6_000), Pace::Slow));
    }

    #[tokio::test(start_paused = true)]
    async fn next_server_is_tried_when_one_fails_or_is_late() {
        // Each server answers after some milliseconds, and accepts or not. Expected are the winner and its time.
        let check = async |servers: &[(u64, bool)], expected: (Option<usize>, u128)| {
            let begin = Instant::now();
            let attempts = servers.iter().enumerate().map(|(number, (millis, accepts))| async move {
                sleep(Duration::from_millis(*millis)).await;
                accepts.then_some(number)
            });
            assert_eq!((first_success(attempts, Pace::Normal).await, begin.elapsed().as_millis()), expected, "{servers:?}");
        };
        check(&[], (None, 0)).await;
        check(&[(10, true), (1, true)], (Some(0), 10)).await;
        check(&[(10, false), (10, true)], (Some(1), 20)).await;
        check(&[(2_000, false), (10, true)], (Some(1), 310)).await;
        check(&[(400, true), (2_000, false)], (Some(0), 400)).await;
        check(&[(10, false), (1_000, false)], (None, 1_010)).await;
    }
}
