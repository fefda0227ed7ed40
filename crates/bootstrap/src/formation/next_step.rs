//! The next step of cluster formation, as a pure function of the probe results.
//!
//! Two rules prevent a second cluster. First, a machine binds itself once: the binding is on disk before another
//! machine sees it, and stays until the machine has joined. Second, the founder founds only when *every* other machine
//! in its list is bound to its cluster. Two clusters would need each machine that is in both lists to be bound twice,
//! so all of them must have lost their disks in between. As long as one machine keeps its disk, there is at most one
//! cluster, in spite of partitions, restarts, and machines with different peer lists.

use std::{collections::BTreeMap, fmt};

use model::Code;
use transport::AuthorityDigest;

use crate::formation::{
    binding::{ClusterBinding, FormationRole},
    error::FormationRefusal,
    peers::PeerList,
};

/// The status of this machine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnStatus<'a> {
    /// Random id of this process.
    pub(crate) run: &'a str,
    pub(crate) name: &'a str,
    /// All machines, including this one.
    pub(crate) peers: &'a PeerList,
    /// Its address in `peers`, once known.
    pub(crate) address: Option<&'a str>,
    pub(crate) binding: Option<ClusterBinding>,
}

/// The reported status of another machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerStatus {
    /// Random id of its process.
    pub(crate) run: String,
    pub(crate) name: String,
    pub(crate) peers: Vec<String>,
    /// Its address in `peers`, once known.
    pub(crate) address: Option<String>,
    pub(crate) bound_to: Option<AuthorityDigest>,
}

/// The result of probing one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// No valid answer, and why.
    Unreachable(String),
    /// A forming machine with another token.
    OtherToken,
    /// A server of an existing cluster.
    InCluster,
    /// A forming machine with the same token.
    Forming(PeerStatus),
}

/// The last result by address.
pub(crate) type ProbeResults = BTreeMap<String, ProbeResult>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FormationStep {
    /// Probe again.
    Wait(Vec<FormationWait>),
    /// Create the cluster's authority and bind this machine as the founder.
    Begin,
    /// Ask these machines to bind themselves to the cluster.
    Bind(AuthorityDigest, Vec<String>),
    /// Found the cluster.
    Found,
    Join(AuthorityDigest),
}

/// A condition that blocks the formation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormationWait {
    /// The address of the machine.
    pub peer: String,
    pub reason: WaitReason,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// With the error.
    Unreachable(String),
    OtherToken,
    /// Its peer list.
    OtherPeers(Vec<String>),
    DuplicateName(String),
    /// It is bound to this cluster, and this machine did not create it.
    BoundToOtherCluster(AuthorityDigest),
    /// No address is known to lead to this machine.
    OwnAddress,
    /// It has not bound itself yet.
    Binding,
    /// It has not founded the cluster yet.
    Founding,
}

/// The next step after a round of probes.
///
/// # Errors
/// This machine can never form a cluster with the others.
pub(crate) fn next_step(own: OwnStatus<'_>, results: &ProbeResults) -> Result<FormationStep, FormationRefusal> {
    if let Some(ClusterBinding { authority, part: FormationRole::Member, .. }) = own.binding {
        return Ok(FormationStep::Join(authority));
    }
    if let Some((peer, _)) = results.iter().find(|(_, result)| **result == ProbeResult::InCluster) {
        return Err(FormationRefusal::PeerInCluster { peer: peer.clone() });
    }
    let me = own_address(own, results)?;
    let first = own.peers.first();
    let others: Vec<(&String, Option<&ProbeResult>)> =
        own.peers.all().iter().filter(|peer| me != Some(peer)).map(|peer| (peer, results.get(peer))).collect();
    let mut waits = missing_conditions(own, me == Some(first), &others);
    if me.is_none() {
        waits.push(FormationWait { peer: String::new(), reason: WaitReason::OwnAddress });
    }
    if !waits.is_empty() {
        return Ok(FormationStep::Wait(waits));
    }
    if me != Some(first) {
        return Ok(FormationStep::Wait(vec![FormationWait { peer: first.to_owned(), reason: WaitReason::Founding }]));
    }
    let Some(binding) = own.binding else { return Ok(FormationStep::Begin) };
    let is_free = |result: Option<&ProbeResult>| matches!(result, Some(ProbeResult::Forming(PeerStatus { bound_to: None, .. })));
    let free: Vec<String> = others.iter().filter(|(_, result)| is_free(*result)).map(|(peer, _)| (*peer).clone()).collect();
    Ok(if free.is_empty() { FormationStep::Found } else { FormationStep::Bind(binding.authority, free) })
}

/// The binding for a request of `asker`, if this machine accepts it.
pub(crate) fn accept_binding(
    own: OwnStatus<'_>,
    asker: &PeerStatus,
    authority: AuthorityDigest,
    token: transport::TokenId,
) -> Option<ClusterBinding> {
    let first = Some(own.peers.first());
    let agrees = asker.peers == own.peers.all() && asker.address.as_deref() == first && asker.run != own.run && own.address != first;
    (agrees && own.binding.is_none()).then_some(ClusterBinding { token, authority, part: FormationRole::Member })
}

/// The address of this machine in the peer list, if known.
fn own_address<'a>(own: OwnStatus<'a>, results: &'a ProbeResults) -> Result<Option<&'a str>, FormationRefusal> {
    let seen = |peer: &str| match results.get(peer) {
        Some(ProbeResult::Forming(seen)) => Some(seen),
        _ => None,
    };
    let is_own = |peer: &&String| own.address == Some(peer) || seen(peer).is_some_and(|seen| seen.run == own.run);
    let mut mine = own.peers.all().iter().filter(is_own);
    match (mine.next(), mine.next()) {
        (Some(one), Some(other)) => Err(FormationRefusal::DuplicateAddress { one: one.clone(), other: other.clone() }),
        (Some(one), None) => Ok(Some(one)),
        (None, _) if own.peers.all().iter().all(|peer| seen(peer).is_some()) => {
            Err(FormationRefusal::NotListed { peers: own.peers.all().to_vec() })
        }
        (None, _) => Ok(None),
    }
}

/// The conditions that other machines do not meet yet.
fn missing_conditions(own: OwnStatus<'_>, founds: bool, others: &[(&String, Option<&ProbeResult>)]) -> Vec<FormationWait> {
    let mut names = vec![own.name];
    let mut waits = Vec::new();
    for (peer, result) in others {
        let what = match result {
            None => Some(WaitReason::Unreachable("it was not asked yet".to_owned())),
            Some(ProbeResult::Unreachable(why)) => Some(WaitReason::Unreachable(why.clone())),
            Some(ProbeResult::OtherToken) => Some(WaitReason::OtherToken),
            // `next_step` has already returned an error for it.
            Some(ProbeResult::InCluster) => None,
            Some(ProbeResult::Forming(seen)) => peer_wait_reason(own, founds, seen, &names),
        };
        if let Some(ProbeResult::Forming(seen)) = result {
            names.push(&seen.name);
        }
        waits.extend(what.map(|what| FormationWait { peer: (*peer).clone(), reason: what }));
    }
    waits
}

fn peer_wait_reason(own: OwnStatus<'_>, founds: bool, seen: &PeerStatus, names: &[&str]) -> Option<WaitReason> {
    if seen.peers != own.peers.all() {
        return Some(WaitReason::OtherPeers(seen.peers.clone()));
    }
    if names.contains(&seen.name.as_str()) {
        return Some(WaitReason::DuplicateName(seen.name.clone()));
    }
    // Only the founder needs unbound machines. It asks them, and the binding on their disk decides.
    let ours = own.binding.map(|binding| binding.authority);
    seen.bound_to.filter(|bound| founds && Some(*bound) != ours).map(WaitReason::BoundToOtherCluster)
}

impl FormationWait {
    /// The code of a configuration error. `None` if the wait can end without an operator.
    pub fn code(&self) -> Option<Code> {
        match self.reason {
            WaitReason::OtherToken => Some(Code::E0619),
            WaitReason::OtherPeers(_) | WaitReason::DuplicateName(_) => Some(Code::E0620),
            WaitReason::BoundToOtherCluster(_) => Some(Code::E0621),
            WaitReason::Unreachable(_) | WaitReason::OwnAddress | WaitReason::Binding | WaitReason::Founding => None,
        }
    }

    /// Ignores differences in system error texts, so that a retry is not logged as a change.
    pub(crate) fn has_same_reason(&self, other: &Self) -> bool {
        self.peer == other.peer
            && match (&self.reason, &other.reason) {
                (WaitReason::Unreachable(_), WaitReason::Unreachable(_)) => true,
                (one, other) => one == other,
            }
    }
}

impl fmt::Display for FormationWait {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let peer = &self.peer;
        match &self.reason {
            WaitReason::Unreachable(why) => write!(out, "{peer} to answer ({why})"),
            WaitReason::OtherToken => write!(out, "{peer} to have the same formation token: its token differs"),
            WaitReason::OtherPeers(theirs) => write!(out, "{peer} to have the same --peers: it has {}", theirs.join(",")),
            WaitReason::DuplicateName(name) => write!(out, "{peer} to have a unique name: `{name}` is taken by another peer"),
            WaitReason::BoundToOtherCluster(authority) => {
                write!(out, "{peer} to be free: it is bound to the cluster with the CA {authority}, which this machine is not creating")
            }
            WaitReason::OwnAddress => {
                out.write_str("an address in --peers to match this machine (or set its address with --advertise-peer)")
            }
            WaitReason::Binding => write!(out, "{peer} to bind itself to the cluster"),
            WaitReason::Founding => write!(out, "{peer}, the first of the peers, to create the cluster and admit this machine"),
        }
    }
}

#[cfg(test)]
mod tests;
