//! Checks with the other servers whether a node may continue. Before the start: a server that lost a part of its log,
//! or that a recovered group left out, must not vote. While running: a removed node stops.
//!
//! Compares three sources: the log, the watermark in `control/reached.json`, and the answers of other servers.

use std::{collections::BTreeSet, fs, io, path::Path, sync::Arc};

use api::peer::{ServerAddress, StandingAnswer, StandingRequest};
use futures_util::future::join_all;
use model::{
    id::{Digest, NodeId},
    problem::chain,
};
use serde::{Deserialize, Serialize};
use state::limits::RECOVERY_STEP;
use tokio::time::timeout;
use transport::{
    AuthorityPin, ClusterId, Credentials, Dialer, ExpectedPeer, LiveCredentials, MemberList, MemberStatus, Protocol, Role,
    SharedMemberList, SystemClock, VerifiedPeer,
};

use crate::founding::{
    files::{identity_dir, read_json, write_atomic},
    limits::SERVER_QUERY_MAX,
};

/// The last known log index and the other servers, for the next start.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogWatermark {
    /// A flushed entry.
    pub index: u64,
    pub servers: Vec<ServerAddress>,
}

impl LogWatermark {
    /// `None` without a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        read_json(&data.join(FILE))
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        write_atomic(&data.join(FILE), self)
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
        "this server's log is older than what it had acknowledged: {}, and it had acknowledged entry {acknowledged}{}",
        found.map_or("it is empty".to_owned(), |found| format!("it ends at entry {found}")),
        if by.is_empty() { String::new() } else { format!(", as the leader at {by} reports") }
    )]
    LogTooOld {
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
}

/// Checks the log against the watermark, then queries the other servers. Ignores servers without an answer.
///
/// # Errors
/// A file cannot be read.
pub async fn check_before_start(own: &StartupContext<'_>) -> io::Result<Option<MembershipProblem>> {
    let log = own.data.join("control/log");
    let found = tokio::task::spawn_blocking(move || consensus::last_log_index(&log)).await.map_err(io::Error::other)??;
    let watermark = LogWatermark::read(own.data)?;
    if let Some(watermark) = &watermark
        && watermark.index > 0
        && found.is_none_or(|found| found < watermark.index)
    {
        return Ok(Some(MembershipProblem::LogTooOld { found, acknowledged: watermark.index, by: String::new() }));
    }
    let mut servers = watermark.map(|watermark| watermark.servers).unwrap_or_default();
    servers.extend(own.servers.iter().cloned());
    servers.retain(|server| server.node != own.node && !server.peer.is_empty());
    // The remembered addresses may all be outdated. The configured one is current.
    let addresses: BTreeSet<&str> = servers.iter().map(|server| server.peer.as_str()).chain(own.configured_server).collect();
    let Ok(credentials) = Credentials::read(&identity_dir(own.data, Role::Server)) else { return Ok(None) };
    let requester = Requester { node: own.node, credentials: &credentials, known: known_members(own.data, Role::Server) };
    let answers = query_servers(addresses, &requester).await;
    let answers = answers.iter().filter_map(|(by, answer)| evaluate_answer(own.node, own.group, found, answer, by));
    Ok(answers.min_by_key(|problem| matches!(problem, MembershipProblem::LogTooOld { .. })))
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
    let identity = LiveCredentials::new(requester.credentials.clone());
    let known = SharedMemberList::new(requester.known.clone());
    let dialer = Dialer { credentials: identity, members: known, clock: Arc::new(SystemClock), connect_max: SERVER_QUERY_MAX };
    let dialed = dialer.dial(address, ExpectedPeer::AnyServer, Protocol::Http1).await;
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
    StandingAnswer { index, acknowledged: None, ..answer }
}

/// Evaluates an answer for the server `node` of `group` whose log ends at `found`.
fn evaluate_answer(node: NodeId, group: ClusterId, found: Option<u64>, answer: &StandingAnswer, by: &str) -> Option<MembershipProblem> {
    let by = by.to_owned();
    if answer.group != group.to_string() {
        // The group with the later recovery is the valid one.
        return (recovery_epoch(answer.index) >= recovery_epoch(found.unwrap_or(0))).then_some(MembershipProblem::GroupReplaced { by });
    }
    if !answer.listed {
        // A lagging server may not know the node yet.
        return (node.0 <= answer.index).then_some(MembershipProblem::Removed { by });
    }
    let acknowledged = answer.acknowledged.filter(|acknowledged| found.is_none_or(|found| found < *acknowledged))?;
    Some(MembershipProblem::LogTooOld { found, acknowledged, by })
}

/// The log position is ignored: the running node has a newer one.
fn evaluate_answer_while_running(running: &RunningNode, answer: &StandingAnswer, by: &str) -> Option<MembershipProblem> {
    let RunningNode { node, group, index } = *running;
    match group {
        Some(group) => {
            evaluate_answer(node, group, Some(index), answer, by).filter(|problem| !matches!(problem, MembershipProblem::LogTooOld { .. }))
        }
        // A recovered group may have lost the join entry. The node was not removed then and keeps running.
        None if recovery_epoch(answer.index) != recovery_epoch(node.0.max(index)) => None,
        None => (!answer.listed && node.0 <= answer.index).then(|| MembershipProblem::Removed { by: by.to_owned() }),
    }
}

/// The number of recoveries before the entry `index`.
fn recovery_epoch(index: u64) -> u64 {
    index / RECOVERY_STEP
}

const FILE: &str = "control/reached.json";

/// For a recovered group, whose log starts again.
///
/// # Errors
/// The file cannot be removed.
pub fn remove_watermark(data: &Path) -> io::Result<()> {
    match fs::remove_file(data.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId::from_bytes([1; 16]);
    const OTHER: ClusterId = ClusterId::from_bytes([2; 16]);

    #[test]
    fn evaluates_answers_of_servers() {
        let check = |found: Option<u64>,
                     group: ClusterId,
                     index: u64,
                     listed: bool,
                     acknowledged: Option<u64>,
                     expected: Option<MembershipProblem>| {
            let answer = StandingAnswer { group: group.to_string(), index, listed, acknowledged };
            assert_eq!(evaluate_answer(NodeId(5), OURS, found, &answer, "b:1"), expected, "{found:?} {answer:?}");
        };
        let by = || "b:1".to_owned();
        check(Some(9), OURS, 9, true, Some(9), None);
        check(Some(9), OURS, 12, true, None, None);
        check(Some(9), OURS, 12, true, Some(10), Some(MembershipProblem::LogTooOld { found: Some(9), acknowledged: 10, by: by() }));
        check(None, OURS, 12, true, Some(1), Some(MembershipProblem::LogTooOld { found: None, acknowledged: 1, by: by() }));
        check(Some(9), OURS, 12, false, None, Some(MembershipProblem::Removed { by: by() }));
        check(Some(9), OURS, 4, false, None, None);
        check(Some(9), OTHER, 1_000_000_003, false, None, Some(MembershipProblem::GroupReplaced { by: by() }));
        check(Some(1_000_000_003), OTHER, 9, false, None, None);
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
            let answer = StandingAnswer { group: group.to_string(), index, listed: false, acknowledged: Some(7) };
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
            let answer = StandingAnswer { group: answer.0.to_string(), index: answer.1, listed: answer.2, acknowledged: Some(u64::MAX) };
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
