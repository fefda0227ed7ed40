//! Checks with the other servers whether a node may continue. Before the start: a server that lost a part of a log,
//! that a recovered group left out, or that is a clone must not vote. While running: a removed node stops.
//!
//! Compares three sources: the logs, the watermark in `control/reached.json`, and the answers of other servers.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use api::peer::{ServerAddress, StandingAnswer, StandingRequest};
use futures_util::future::join_all;
use model::{
    id::{Digest, NodeId},
    problem::chain,
};
use state::limits::RECOVERY_STEP;
use tokio::time::timeout;
use transport::{
    AuthorityPin, ClusterId, Credentials, Dialer, ExpectedPeer, LiveCredentials, MemberList, MemberStatus, Protocol, Role,
    SharedMemberList, SystemClock, VerifiedPeer,
};

use crate::founding::{
    files::identity_dir,
    limits::SERVER_QUERY_MAX,
    log_watermark::{BarReason, LogWatermark},
    storage_group,
};

/// The Raft groups of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    Control,
    Storage,
}

impl Group {
    /// A sentence about this server's log in this group.
    pub fn describe_log(self, predicate: impl fmt::Display) -> String {
        match self {
            Self::Control => format!("this server's log {predicate}"),
            Self::Storage => format!("this server's log of Stores, Queues and Volumes {predicate}"),
        }
    }
}

/// A server before its start.
#[derive(Debug, Clone, Copy)]
pub struct StartupContext<'a> {
    /// The data directory.
    pub data: &'a Path,
    pub node: NodeId,
    /// The Raft group.
    pub group: ClusterId,
    /// Queried in addition to those in the watermark.
    pub servers: &'a [ServerAddress],
    /// The address from `--join`, if any.
    pub configured_server: Option<&'a str>,
    /// The peer address that this server is going to advertise.
    pub address: Option<&'a str>,
}

/// A running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningNode {
    pub node: NodeId,
    /// `None` on a node without a control plane.
    pub group: Option<ClusterId>,
    /// The highest known log index.
    pub index: u64,
}

/// Why a node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipProblem {
    /// The log lacks acknowledged entries.
    #[error(
        "{}: {}, and it had acknowledged entry {acknowledged}{}",
        group.describe_log("is older than what it had acknowledged"),
        found.map_or("it is empty".to_owned(), |found| format!("it ends at entry {found}")),
        if by.is_empty() { String::new() } else { format!(", as the server at {by} reports") }
    )]
    LogTooOld {
        group: Group,
        /// The last entry in the log.
        found: Option<u64>,
        acknowledged: u64,
        /// The reporting server; empty for the local watermark.
        by: String,
    },
    /// A recovered group continues without this server.
    #[error("the group of servers was recovered without this server, as {by} reports: the log of this server is outdated")]
    GroupReplaced { by: String },
    #[error("this node was removed from the cluster, as reported by {by}")]
    Removed { by: String },
    #[error("this machine is a clone: the original server runs at {original}")]
    Clone { original: String },
    /// The control plane has found an outdated or diverged log while it ran.
    #[error("{reason}")]
    Barred { reason: String },
}

impl From<BarReason> for MembershipProblem {
    fn from(reason: BarReason) -> Self {
        match reason {
            BarReason::Log { message } => Self::Barred { reason: message },
            BarReason::Clone { original } => Self::Clone { original },
        }
    }
}

/// Checks both logs against the watermark and against the answers of the other servers. Ignores servers without an answer.
///
/// # Errors
/// A file cannot be read.
pub async fn check_before_start(own: &StartupContext<'_>) -> io::Result<Option<MembershipProblem>> {
    let found = last_index(own.data.join("control/log")).await?;
    let mut watermark = LogWatermark::read(own.data)?.unwrap_or_default();
    let answers = match ask_before_start(own, &watermark).await {
        Ok(answers) => answers,
        Err(clone) => return Ok(Some(clone)),
    };
    // The original has stopped, so the server may have moved to this machine.
    if watermark.barred.take_if(|reason| matches!(reason, BarReason::Clone { .. })).is_some() {
        watermark.write(own.data)?;
    }
    let expelled = answers.iter().find_map(|(by, answer)| evaluate_answer(own.node, own.group, found, answer, by));
    if let Some(problem) = expelled.or(watermark.barred.clone().map(MembershipProblem::from)) {
        return Ok(Some(problem));
    }
    let mut sources = vec![("", watermark.clone())];
    for (by, answer) in answers.iter().filter(|(_, answer)| answer.listed && answer.group == own.group.to_string()) {
        watermark.add_answer(answer);
        sources.push((by, watermark.clone()));
    }
    let mut logs = vec![(Group::Control, found)];
    // The control plane runs without a damaged storage log, and reports it.
    if let Some(storage) = &watermark.storage
        && let Ok(found) = last_index(storage_group::directory(own.data, storage.generation)).await
    {
        logs.push((Group::Storage, found));
    }
    let problem = sources.iter().find_map(|(by, known)| logs.iter().find_map(|(group, found)| check_log(*group, *found, known, by)));
    // The servers that know about the loss may be down at the next start.
    if problem.is_some()
        && let Err(error) = watermark.write(own.data)
    {
        tracing::warn!(error = %error, "cannot record that this server has lost log entries");
    }
    Ok(problem)
}

async fn last_index(log: PathBuf) -> io::Result<Option<u64>> {
    tokio::task::spawn_blocking(move || consensus::last_log_index(&log)).await.map_err(io::Error::other)?
}

/// Checks the log of `group`, which ends at `found`.
pub(super) fn check_log(group: Group, found: Option<u64>, known: &LogWatermark, by: &str) -> Option<MembershipProblem> {
    let acknowledged = match group {
        Group::Control => known.index,
        Group::Storage => known.storage.as_ref()?.index,
    };
    (found.unwrap_or(0) < acknowledged).then(|| MembershipProblem::LogTooOld { group, found, acknowledged, by: by.to_owned() })
}

/// The answers of the other servers, by address. An error if this server is a clone.
async fn ask_before_start(own: &StartupContext<'_>, watermark: &LogWatermark) -> Result<Vec<(String, StandingAnswer)>, MembershipProblem> {
    let Ok(credentials) = Credentials::read(&identity_dir(own.data, Role::Server)) else { return Ok(Vec::new()) };
    let requester = Requester { node: own.node, credentials: &credentials, known: known_members(own.data, Role::Server) };
    let others = watermark.servers.iter().chain(own.servers).filter(|server| server.node != own.node && !server.peer.is_empty());
    // The remembered addresses may all be outdated. The configured one is current.
    let addresses: BTreeSet<&str> = others.map(|server| server.peer.as_str()).chain(own.configured_server).collect();
    let original = async {
        // This server's control plane does not run yet, so only another machine can show its certificate.
        let former = match &watermark.barred {
            Some(BarReason::Clone { original }) => original,
            _ => watermark.address.as_deref().filter(|former| Some(*former) != own.address)?,
        };
        let dialer = requester.dialer();
        let dialed = dialer.dial(former, ExpectedPeer::Node(credentials.identity()), Protocol::Http1);
        timeout(SERVER_QUERY_MAX, dialed).await.ok()?.ok().map(|_| former.to_owned())
    };
    match tokio::join!(original, query_servers(addresses, &requester)) {
        (Some(original), _) => Err(MembershipProblem::Clone { original }),
        (None, answers) => Ok(answers.into_iter().map(|(by, answer)| (by.to_owned(), answer)).collect()),
    }
}

/// Queries the servers at `addresses` about a running node.
pub async fn check_running(running: &RunningNode, addresses: &[String], requester: &Requester<'_>) -> Option<MembershipProblem> {
    let answers = query_servers(addresses.iter().map(String::as_str), requester).await;
    answers.iter().find_map(|(by, answer)| evaluate_answer_while_running(running, answer, by))
}

/// The querying node.
#[derive(Debug)]
pub struct Requester<'a> {
    pub node: NodeId,
    pub credentials: &'a Credentials,
    /// Answers of removed servers are ignored.
    pub known: MemberList,
}

impl Requester<'_> {
    pub(super) fn dialer(&self) -> Dialer {
        Dialer {
            credentials: LiveCredentials::new(self.credentials.clone()),
            members: SharedMemberList::new(self.known.clone()),
            clock: Arc::new(SystemClock),
            connect_max: SERVER_QUERY_MAX,
        }
    }

    fn trusts(&self, server: &VerifiedPeer) -> bool {
        matches!(self.known.status(&server.identity, &server.key), MemberStatus::Member | MemberStatus::NewerThanList)
    }
}

/// The last known members. Without a list, every valid certificate of the cluster counts.
pub fn known_members(data: &Path, role: Role) -> MemberList {
    MemberList::read(&identity_dir(data, role).join("members.json")).unwrap_or_default()
}

async fn query_servers<'a>(addresses: impl IntoIterator<Item = &'a str>, requester: &Requester<'_>) -> Vec<(&'a str, StandingAnswer)> {
    let asked = addresses.into_iter().map(async |address| Some((address, query_server(address, requester).await?)));
    join_all(asked).await.into_iter().flatten().collect()
}

/// The status of the querying node according to the server at `address`. `None` without an answer in time.
pub async fn query_server(address: &str, requester: &Requester<'_>) -> Option<StandingAnswer> {
    let request = StandingRequest { node: requester.node, key: Digest(requester.credentials.key_digest().to_bytes()) };
    let asked = async {
        match query_with_certificate(address, requester, &request).await {
            Ok(answer) => Ok(answer),
            // A removed node has no valid certificate. Without one it still learns that it was removed.
            Err(_) => query_without_certificate(address, requester, &request).await,
        }
    };
    match timeout(SERVER_QUERY_MAX, asked).await {
        Ok(Ok(answer)) => Some(answer),
        Ok(Err(why)) => {
            tracing::debug!(server = address, error = why, "cannot ask another server about this server's membership");
            None
        }
        Err(_) => None,
    }
}

/// Uses mutual TLS.
async fn query_with_certificate(address: &str, requester: &Requester<'_>, request: &StandingRequest) -> Result<StandingAnswer, String> {
    let dialed = requester.dialer().dial(address, ExpectedPeer::AnyServer, Protocol::Http1).await;
    let (stream, _) = dialed.map_err(|error| chain(&error))?;
    api::client::query_standing(stream, address, request).await.map_err(|error| chain(&error))
}

/// During a rotation some servers show the old authority and some the new one, so both are tried.
async fn query_without_certificate(address: &str, requester: &Requester<'_>, request: &StandingRequest) -> Result<StandingAnswer, String> {
    let mut why = String::new();
    for trusted in requester.credentials.authorities().trusted() {
        let authority = trusted.digest();
        let clock = Arc::new(SystemClock);
        let pin = AuthorityPin { authority, clock, protocol: Protocol::Http1, connect_max: SERVER_QUERY_MAX };
        match transport::dial_pinned(address, &pin).await {
            Ok(pinned) if !requester.trusts(&pinned.server) => return Err("it is no longer a server of this cluster".to_owned()),
            Ok(pinned) => return api::client::query_standing(pinned.stream, address, request).await.map_err(|error| chain(&error)),
            Err(error) => why = chain(&error),
        }
    }
    Err(why)
}

/// Redacts the answer for a client without a certificate: it shows whether `node` was removed or the group was
/// recovered without it, but not the log position.
pub fn redact_for_unauthenticated(answer: StandingAnswer, node: NodeId) -> StandingAnswer {
    let began = recovery_epoch(answer.index) * RECOVERY_STEP;
    let index = if node.0 <= answer.index { began.max(node.0) } else { began };
    StandingAnswer { group: answer.group, index, listed: answer.listed, ..StandingAnswer::default() }
}

/// Evaluates an answer for the server `node` of `group` whose log ends at `found`.
fn evaluate_answer(node: NodeId, group: ClusterId, found: Option<u64>, answer: &StandingAnswer, by: &str) -> Option<MembershipProblem> {
    let by = by.to_owned();
    if answer.group != group.to_string() {
        // The group with the later recovery is the valid one.
        return (recovery_epoch(answer.index) >= recovery_epoch(found.unwrap_or(0))).then_some(MembershipProblem::GroupReplaced { by });
    }
    // A lagging server may not know the node yet.
    (!answer.listed && node.0 <= answer.index).then_some(MembershipProblem::Removed { by })
}

fn evaluate_answer_while_running(running: &RunningNode, answer: &StandingAnswer, by: &str) -> Option<MembershipProblem> {
    let RunningNode { node, group, index } = *running;
    match group {
        Some(group) => evaluate_answer(node, group, Some(index), answer, by),
        // A recovered group may have lost the join entry. The node was not removed then and keeps running.
        None if recovery_epoch(answer.index) != recovery_epoch(node.0.max(index)) => None,
        None => (!answer.listed && node.0 <= answer.index).then(|| MembershipProblem::Removed { by: by.to_owned() }),
    }
}

/// The number of recoveries before the entry `index`.
fn recovery_epoch(index: u64) -> u64 {
    index / RECOVERY_STEP
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId::from_bytes([1; 16]);
    const OTHER: ClusterId = ClusterId::from_bytes([2; 16]);

    #[test]
    fn evaluates_answers_of_servers() {
        let check = |found: Option<u64>, group: ClusterId, index: u64, listed: bool, expected: Option<MembershipProblem>| {
            let answer = StandingAnswer { group: group.to_string(), index, listed, ..Default::default() };
            assert_eq!(evaluate_answer(NodeId(5), OURS, found, &answer, "b:1"), expected, "{found:?} {answer:?}");
        };
        let by = || "b:1".to_owned();
        check(Some(9), OURS, 12, true, None);
        check(Some(9), OURS, 12, false, Some(MembershipProblem::Removed { by: by() }));
        check(Some(9), OURS, 4, false, None);
        check(Some(9), OTHER, 1_000_000_003, false, Some(MembershipProblem::GroupReplaced { by: by() }));
        check(Some(1_000_000_003), OTHER, 9, false, None);
    }

    #[test]
    fn a_log_of_either_group_must_reach_what_it_has_acknowledged() {
        for (found, acknowledged, is_too_old) in [(Some(9), 9, false), (Some(9), 10, true), (None, 1, true), (None, 0, false)] {
            let storage = Some(api::peer::StorageStanding { generation: model::id::Index(4), acknowledged });
            let mut known = LogWatermark::default();
            known.add_answer(&StandingAnswer { acknowledged: Some(acknowledged), storage, ..Default::default() });
            for group in [Group::Control, Group::Storage] {
                let expected = is_too_old.then(|| MembershipProblem::LogTooOld { group, found, acknowledged, by: "b:1".to_owned() });
                assert_eq!(check_log(group, found, &known, "b:1"), expected);
                assert_eq!(check_log(group, found, &LogWatermark::default(), ""), None);
            }
        }
    }

    #[test]
    fn unauthenticated_answer_hides_log_position() {
        const ANEW: u64 = RECOVERY_STEP + 3;
        for (node, found, group, index) in [
            (5, Some(4), OURS, 12),
            (5, Some(4), OURS, 4),
            (5, Some(9), OTHER, ANEW),
            (5, Some(ANEW), OTHER, 9),
            (5, Some(ANEW), OURS, ANEW + 5),
            (ANEW + 2, None, OURS, ANEW),
            (ANEW, None, OURS, ANEW + 9),
        ] {
            let answer = StandingAnswer { group: group.to_string(), index, listed: false, acknowledged: Some(7), ..Default::default() };
            let redacted = redact_for_unauthenticated(answer.clone(), NodeId(node));
            let judged = |answer| evaluate_answer(NodeId(node), OURS, found, answer, "b:1");
            assert_eq!(judged(&redacted), judged(&answer), "{node} {found:?} {answer:?}");
            assert!(
                redacted.acknowledged.is_none() && (redacted.index == node || redacted.index.is_multiple_of(RECOVERY_STEP)),
                "{redacted:?}"
            );
        }
    }

    #[test]
    fn running_node_stops_only_when_removed_or_replaced() {
        const ANEW: u64 = 1_000_000_003;
        let check = |group: Option<ClusterId>, index: u64, answer: (ClusterId, u64, bool), expected: Option<MembershipProblem>| {
            let running = RunningNode { node: NodeId(5), group, index };
            let answer = StandingAnswer { group: answer.0.to_string(), index: answer.1, listed: answer.2, ..Default::default() };
            assert_eq!(evaluate_answer_while_running(&running, &answer, "b:1"), expected, "{running:?} {answer:?}");
        };
        let removed = || Some(MembershipProblem::Removed { by: "b:1".to_owned() });
        check(Some(OURS), 9, (OURS, 12, true), None);
        check(Some(OURS), 9, (OURS, 12, false), removed());
        check(Some(OURS), 9, (OTHER, ANEW, false), Some(MembershipProblem::GroupReplaced { by: "b:1".to_owned() }));
        check(Some(OURS), ANEW, (OTHER, 12, false), None);
        check(None, 0, (OURS, 12, true), None);
        check(None, 0, (OURS, 12, false), removed());
        check(None, 0, (OURS, 4, false), None);
        check(None, 9, (OTHER, ANEW, false), None);
        check(None, ANEW, (OTHER, ANEW, false), removed());
    }
}
