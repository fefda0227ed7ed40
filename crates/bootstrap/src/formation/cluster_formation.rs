//! Forms a cluster with the other machines of `--peers`: probes them, reports what it waits for, and returns the next
//! action.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::{sync::watch, task::JoinSet};
use transport::AuthorityDigest;

use crate::formation::{
    binding::{ClusterBinding, FormationRole},
    error::FormationError,
    forming_node::{FormationConfig, FormingNode},
    limits::{PROBE_INTERVAL, WARN_AFTER, WARN_INTERVAL},
    listeners::FormationListeners,
    next_step::{FormationStep, FormationWait, ProbeResult, ProbeResults, WaitReason, next_step},
    peer_query::query_peer,
};

/// The next action of the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormationAction {
    /// All others are reachable: create the authority and call [`ClusterFormation::bind_as_founder`].
    Begin,
    /// All others are bound to this authority, which this machine created: found the cluster.
    Found(AuthorityDigest),
    /// Join the cluster with this authority.
    Join(AuthorityDigest),
}

/// Answers the other machines until it is dropped.
#[derive(Debug)]
pub struct ClusterFormation {
    machine: Arc<FormingNode>,
    _listeners: JoinSet<()>,
    reported: ReportedWaits,
}

/// The last logged wait reasons, to log only changes.
#[derive(Debug)]
struct ReportedWaits {
    waits: Vec<FormationWait>,
    warned_at: Option<Instant>,
    since: Instant,
}

impl ClusterFormation {
    /// Starts to answer the other machines.
    ///
    /// # Errors
    /// The machine is bound by another token, or a file or socket cannot be used.
    pub fn start(config: FormationConfig, listeners: FormationListeners) -> Result<Self, FormationError> {
        let machine = Arc::new(FormingNode::new(config)?);
        let listeners = listeners.serve(&machine)?;
        Ok(Self { machine, _listeners: listeners, reported: ReportedWaits { waits: Vec::new(), warned_at: None, since: Instant::now() } })
    }

    /// The current wait reasons.
    pub fn waits(&self) -> watch::Receiver<Vec<FormationWait>> {
        self.machine.waits.subscribe()
    }

    /// The join token for the cluster with this authority.
    pub fn join_token(&self, authority: AuthorityDigest) -> transport::JoinToken {
        self.machine.token.join_token(authority)
    }

    /// The local address of a connection to another machine. Others can reach this machine there.
    pub fn source(&self) -> Option<IpAddr> {
        self.machine.source()
    }

    /// Addresses of the other machines, the founder first.
    pub fn others(&self) -> Vec<String> {
        self.machine.peers.all().iter().filter(|peer| self.machine.address() != Some(peer)).cloned().collect()
    }

    /// Binds this machine as the founder. The authority must be on disk.
    ///
    /// # Errors
    /// The binding cannot be written.
    pub fn bind_as_founder(&self, authority: AuthorityDigest) -> Result<(), FormationError> {
        let binding = ClusterBinding { token: self.machine.token.id(), authority, part: FormationRole::Founder };
        self.machine.bind(|_| Some(binding)).map(drop)
    }

    /// Probes the others until there is something to do.
    ///
    /// # Errors
    /// The machine can never form a cluster with the others.
    pub async fn next_action(&mut self) -> Result<FormationAction, FormationError> {
        let mut bindings = self.machine.watch_binding();
        loop {
            let bound = bindings.borrow_and_update().filter(|binding| binding.part == FormationRole::Member);
            if let Some(binding) = bound {
                self.report_waits(vec![FormationWait { peer: self.machine.peers.first().to_owned(), reason: WaitReason::Founding }]);
                return Ok(FormationAction::Join(binding.authority));
            }
            let views = self.probe_peers().await;
            match next_step(self.machine.status(), &views)? {
                FormationStep::Wait(waits) => self.report_waits(waits),
                FormationStep::Begin => return Ok(FormationAction::Begin),
                FormationStep::Join(authority) => return Ok(FormationAction::Join(authority)),
                FormationStep::Found => {
                    let binding = self.machine.status().binding;
                    return Ok(FormationAction::Found(binding.expect("only a bound machine founds").authority));
                }
                FormationStep::Bind(authority, free) => {
                    let asked = self.query_peers(&free, Some(authority)).await;
                    let missed: Vec<FormationWait> = asked.into_iter().filter_map(missing_binding).collect();
                    if missed.is_empty() {
                        continue;
                    }
                    self.report_waits(missed);
                }
            }
            tokio::select! {
                () = tokio::time::sleep(PROBE_INTERVAL) => {}
                _ = bindings.changed() => {}
            }
        }
    }

    /// One round of probes.
    async fn probe_peers(&self) -> ProbeResults {
        // Probes its own address too, until it is known.
        let peers = if self.machine.address().is_some() { self.others() } else { self.machine.peers.all().to_vec() };
        let views = self.query_peers(&peers, None).await;
        let run = self.machine.status().run;
        let own = views.iter().find(|(_, view)| matches!(view, ProbeResult::Forming(seen) if seen.run == run));
        if let Some((address, _)) = own {
            self.machine.set_address(address);
        }
        views
    }

    async fn query_peers(&self, peers: &[String], bind: Option<AuthorityDigest>) -> ProbeResults {
        let views = join_all(peers.iter().map(|peer| query_peer(&self.machine, peer, bind))).await;
        peers.iter().cloned().zip(views).collect::<BTreeMap<_, _>>()
    }

    fn report_waits(&mut self, waits: Vec<FormationWait>) {
        let is_news =
            waits.len() != self.reported.waits.len() || waits.iter().zip(&self.reported.waits).any(|(new, old)| !new.has_same_reason(old));
        if is_news {
            waits.iter().for_each(log_wait);
        }
        let lasts = self.reported.since.elapsed();
        if is_overdue(lasts, self.reported.warned_at.map(|warned| warned.elapsed())) {
            self.reported.warned_at = Some(Instant::now());
            let all: Vec<String> = waits.iter().map(ToString::to_string).collect();
            tracing::warn!(waits.for = all.join("; "), waited.seconds = lasts.as_secs(), "the cluster is not formed yet");
        }
        self.reported.waits.clone_from(&waits);
        self.machine.waits.send_replace(waits);
    }
}

/// The wait reason for a peer that did not bind itself.
fn missing_binding((peer, view): (String, ProbeResult)) -> Option<FormationWait> {
    let what = match view {
        ProbeResult::Forming(seen) if seen.bound_to.is_some() => return None,
        ProbeResult::Unreachable(why) => WaitReason::Unreachable(why),
        _ => WaitReason::Binding,
    };
    Some(FormationWait { peer, reason: what })
}

fn log_wait(wait: &FormationWait) {
    match wait.code() {
        Some(code) => tracing::error!(code = code.as_str(), waits.for = %wait, "the cluster cannot be formed with these settings"),
        None => tracing::info!(waits.for = %wait, "the cluster is being formed"),
    }
}

/// Whether a warning is due after `lasts`, `warned` after the last one.
fn is_overdue(lasts: Duration, warned: Option<Duration>) -> bool {
    match warned {
        None => lasts >= WARN_AFTER,
        Some(ago) => ago >= WARN_INTERVAL,
    }
}

#[cfg(test)]
mod tests;
