//! One hollow node: both streams, reports, heartbeats and downloads over one connection to one server. Owns the requests and the move to the
//! next server. Unlike a worker it sends no heartbeat to a second server, and ignores a request to move.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use api::{
    endpoints::{ENDPOINTS_PATH, EndpointUpdate, TableHalf, resume_path},
    load::{LOAD_PATH, LoadReport, ProcessId},
    node::{
        ARTIFACTS_PATH, ASSIGNMENTS_PATH, AssignmentPart, AssignmentParts, HeldAuthorities, REPORT_PATH, Report, ReportAnswer, Scope,
        UNCHANGED_PATH, WorkerQuery,
    },
    pace::{Pace, SERVER_PING_AFTER},
};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use model::{
    history::LogPosition,
    id::{Digest, NodeId},
};
use tokio::{
    sync::Notify,
    time::{sleep, sleep_until, timeout},
};
use transport::{Channel, ChannelConfig, Dialer, ExpectedPeer, FlowControl, SharedMemberList, SystemClock};

use super::{
    backoff::{Backoff, random_part},
    join::Member,
    lines::{Keep, Lines},
    lock, now_ms,
    state::{Connection, Counters, NodeState},
    tables::Tables,
};

/// The wait for a connection, and for the head of a response. A worker waits 5 s, but has a machine of its own.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The time that an instance takes to start or to stop.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// How long the streams of a witness may be behind new streams of the same server.
const STREAM_LAG_MAX: Duration = Duration::from_secs(10);

/// Small windows bound the memory of thousands of nodes that read more slowly than the servers write.
const FLOW_CONTROL: FlowControl = FlowControl { stream_window: 128 << 10, connection_window: 512 << 10, frame_max: 16 << 10 };

/// A node that has joined.
#[derive(Debug)]
pub struct HollowNode {
    pub id: NodeId,
    member: Member,
    pub scope: Scope,
    pub is_witness: bool,
    state: Mutex<NodeState>,
    counters: Arc<Counters>,
    report_is_due: Notify,
    has_unsettled: Notify,
}

/// What a node keeps of its heartbeats when it moves to another server.
struct Heartbeats {
    sequence: u64,
    /// When the last accepted one was sent.
    accepted: Instant,
}

impl HollowNode {
    pub fn new(member: Member, scope: Scope, is_witness: bool, counters: Arc<Counters>) -> Self {
        let mut state = NodeState::default();
        state.tables = is_witness.then(Tables::default);
        let id = member.credentials.current().identity().node;
        Self {
            id,
            member,
            scope,
            is_witness,
            state: Mutex::new(state),
            counters,
            report_is_due: Notify::new(),
            has_unsettled: Notify::new(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, NodeState> {
        lock(&self.state)
    }

    /// Follows one server after the other, until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let servers = &self.member.servers;
        let mut backoff = Backoff::default();
        let mut downloaded = BTreeSet::new();
        let mut reports = now_ms();
        let mut heartbeats = Heartbeats { sequence: now_ms(), accepted: Instant::now() };
        for server in servers.iter().cycle().skip(self.id.0 as usize % servers.len()) {
            self.state().connection.server.clone_from(&server.peer);
            let channel = self.channel(&server.peer);
            let Err(error) = tokio::select! {
                ended = self.follow_assignments(&channel) => ended,
                ended = self.follow_endpoints(&channel) => ended,
                ended = self.send_reports(&channel, &mut reports) => ended,
                ended = self.send_heartbeats(&channel, &mut heartbeats) => ended,
                ended = self.settle_placements(&channel, &mut downloaded) => ended,
            };
            drop(channel);
            // Some of the reasons are enough, and all would flood the terminal.
            if (self.counters.reconnects.fetch_add(1, Relaxed) + 1).is_power_of_two() {
                eprintln!("{} leaves {}: {error:#}", self.member.introduction.name, server.peer);
            }
            if std::mem::take::<Connection>(&mut self.state().connection).has_assignments {
                backoff = Backoff::default();
            }
            backoff.wait().await;
        }
    }

    /// Compares the tables of a witness with the beginning of new streams.
    pub async fn compare_tables(&self) -> Result<()> {
        let server = self.state().followed().context("a witness follows no server")?.to_owned();
        let channel = self.channel(&server);
        let mut fresh = Tables::default();
        let mut parts = AssignmentParts::default();
        let body = request(&channel, &self.scope.append_to(ASSIGNMENTS_PATH), None).await?;
        fresh.assign(self.read(body, Keep::Everything, |line| Ok(parts.add(serde_json::from_slice(line)?))).await?);
        let body = request(&channel, &self.scope.append_to(ENDPOINTS_PATH), None).await?;
        let take = |line: &[u8]| {
            let update: EndpointUpdate = serde_json::from_slice(line)?;
            let is_last = update.is_complete(TableHalf::Components);
            fresh.update(update);
            Ok(is_last.then_some(()))
        };
        self.read(body, Keep::Everything, take).await?;
        let begin = Instant::now();
        let changed = loop {
            let compared = self.state().tables.as_ref().context("a witness has tables")?.compare(&fresh);
            match compared {
                Ok(changed) => break changed,
                Err(difference) if begin.elapsed() > STREAM_LAG_MAX => bail!("{}: {difference}", self.member.introduction.name),
                Err(_) => sleep(STREAM_LAG_MAX / 20).await,
            }
        };
        self.counters.changed_during_comparison.fetch_add(changed, Relaxed);
        Ok(())
    }

    fn channel(&self, server: &str) -> Channel {
        let credentials = self.member.credentials.clone();
        let dialer =
            Dialer { credentials, members: SharedMemberList::default(), clock: Arc::new(SystemClock), connect_max: ANSWER_WAIT_MAX };
        let config = ChannelConfig::new(dialer, server, ExpectedPeer::AnyServer);
        // The answer to a ping may wait behind those of thousands of other nodes in this process.
        Channel::new(ChannelConfig { flow_control: Some(FLOW_CONTROL), ping_every: SERVER_PING_AFTER, ping_max: ANSWER_WAIT_MAX, ..config })
    }

    /// Passes lines to `take` until that returns a value.
    async fn read<T>(&self, mut body: Incoming, keep: Keep, mut take: impl FnMut(&[u8]) -> Result<Option<T>>) -> Result<T> {
        let mut lines = Lines::new(keep);
        loop {
            let Ok(data) = body.frame().await.context("the server ended a stream")??.into_data() else { continue };
            self.counters.stream_bytes.fetch_add(data.len() as u64, Relaxed);
            // Line by line, because one may bring an app that the next one takes away.
            let mut rest = &data[..];
            while !rest.is_empty() {
                let state = self.state();
                let line = lines.next(&mut rest, |app| state.holds(app));
                drop(state);
                if let Some(value) = line.map(|line| take(&line)).transpose()?.flatten() {
                    return Ok(value);
                }
            }
        }
    }

    async fn follow_assignments(&self, channel: &Channel) -> Result<Infallible> {
        let path = self.query().append_to(&self.state().position.path());
        let body = request(channel, &self.scope.append_to(&path), None).await?;
        let mut parts = AssignmentParts::default();
        let take = |line: &[u8]| {
            if let Some(part) = parts.add(serde_json::from_slice(line)?) {
                self.assign(part)?;
            }
            Ok(None)
        };
        self.read(body, if self.is_witness { Keep::Everything } else { Keep::OwnApps }, take).await
    }

    fn assign(&self, part: AssignmentPart) -> Result<()> {
        let mut state = self.state();
        ensure!(Some(part.generation) >= state.position.since, "the server's assignment is behind");
        ensure!(part.since <= state.position.since, "the server's assignment leaves out a change");
        state.position.advance(&part);
        state.timeline = part.cluster.as_ref().map_or(state.timeline, |cluster| cluster.timeline);
        let is_first = !std::mem::replace(&mut state.connection.has_assignments, true);
        let is_change = part.checked.is_none();
        let is_own = is_change && state.assign(part);
        if is_own || (is_first && !state.connection.has_reported) {
            self.report_is_due.notify_one();
        }
        if !is_own {
            return Ok(());
        }
        self.counters.last_placement.fetch_max(state.placements().map(|placement| placement.id.0).max().unwrap_or(0), Relaxed);
        self.has_unsettled.notify_one();
        Ok(())
    }

    async fn follow_endpoints(&self, channel: &Channel) -> Result<Infallible> {
        loop {
            let path = self.state().endpoint_index.map_or_else(|| ENDPOINTS_PATH.to_owned(), resume_path);
            self.read_endpoints(request(channel, &self.scope.append_to(&path), None).await?).await?;
            self.counters.checksum_mismatches.fetch_add(1, Relaxed);
        }
    }

    /// Returns when the table of a witness does not have the checksum that the server names.
    async fn read_endpoints(&self, body: Incoming) -> Result<()> {
        let take = |line: &[u8]| {
            let update: EndpointUpdate = serde_json::from_slice(line)?;
            let mut state = self.state();
            ensure!(Some(update.index) >= state.endpoint_index, "the server's endpoint table is behind");
            if self.counters.is_timing.load(Relaxed) {
                state.note_endpoints(&update, Instant::now());
            }
            let (index, checksum) = (update.index, update.checksum);
            let fits = state.tables.as_mut().is_none_or(|tables| {
                tables.update(update);
                checksum.is_none_or(|checksum| checksum == tables.checksum())
            });
            state.endpoint_index = fits.then_some(index);
            state.connection.has_endpoints = fits;
            Ok((!fits).then_some(()))
        };
        self.read(body, if self.is_witness { Keep::Everything } else { Keep::Head }, take).await
    }

    /// Makes placements ready or stopped, after the download of their artifact.
    async fn settle_placements(&self, channel: &Channel, downloaded: &mut BTreeSet<Digest>) -> Result<Infallible> {
        loop {
            let due = self.state().unsettled();
            if due.is_empty() {
                self.has_unsettled.notified().await;
                continue;
            }
            for digest in due.values() {
                if !downloaded.contains(digest) {
                    let mut body = request(channel, &format!("{ARTIFACTS_PATH}/{digest}"), None).await?;
                    while body.frame().await.transpose()?.is_some() {}
                    downloaded.insert(*digest);
                }
            }
            sleep(SETTLE_TIME).await;
            self.state().settle(&due, |ready| {
                if self.counters.is_timing.load(Relaxed) {
                    lock(&self.counters.ready_at).entry((ready.component.clone(), ready.revision, self.id)).or_insert_with(Instant::now);
                }
            });
            self.report_is_due.notify_one();
        }
    }

    async fn send_reports(&self, channel: &Channel, sequence: &mut u64) -> Result<Infallible> {
        let mut repeatable = None;
        loop {
            *sequence += 1;
            let mut wait = Pace::Normal.report_every();
            if let Some(report) = self.report(*sequence) {
                let answer = self.send_report(channel, &report, &mut repeatable).await?;
                let mut state = self.state();
                state.pace = answer.pace;
                // The server judges by the pace that the report named. Nodes that connect together must not stay in step.
                let every = report.pace.report_every();
                wait = if std::mem::replace(&mut state.connection.has_reported, true) { every } else { random_part(every) };
            }
            if timeout(wait, self.report_is_due.notified()).await.is_ok() {
                let (pace, begin) = (self.state().pace, Instant::now());
                while self.state().is_starting() && begin.elapsed() < pace.report_delay_while_starting() {
                    let _ = timeout(pace.report_delay_while_starting(), self.report_is_due.notified()).await;
                }
                sleep(pace.report_delay()).await;
                // This report has what changed meanwhile.
                std::pin::pin!(self.report_is_due.notified()).enable();
            }
        }
    }

    /// Sends only the number of the `repeatable` report if `report` says the same.
    async fn send_report(&self, channel: &Channel, report: &Report, repeatable: &mut Option<Report>) -> Result<ReportAnswer> {
        if let Some(unchanged) = repeatable.as_ref().and_then(|accepted| report.unchanged_since(accepted))
            && let Ok(answer) = post(channel, &self.query().append_to(UNCHANGED_PATH), serde_json::to_vec(&unchanged)?).await
        {
            return Ok(serde_json::from_slice(&answer)?);
        }
        let answer: ReportAnswer = serde_json::from_slice(&post(channel, REPORT_PATH, serde_json::to_vec(report)?).await?)?;
        *repeatable = answer.accepts_unchanged.then(|| report.clone());
        Ok(answer)
    }

    fn query(&self) -> WorkerQuery {
        let state = self.state();
        WorkerQuery::new(ProcessId(self.id.0), state.position.checked.map(|index| LogPosition { timeline: state.timeline, index }))
    }

    /// None before the first assignment.
    fn report(&self, sequence: u64) -> Option<Report> {
        let credentials = self.member.credentials.current();
        let state = self.state();
        Some(Report {
            node: self.id,
            generation: state.position.since?,
            pid: std::process::id(),
            sequence,
            placements: state.reported(),
            events: Vec::new(),
            authorities: Some(HeldAuthorities { version: credentials.authorities().version(), shows: credentials.authority().digest() }),
            leaving: false,
            precompiling: false,
            failing: BTreeSet::new(),
            requests: Default::default(),
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
            introduction: Some(self.member.introduction.clone()),
            pace: state.pace,
        })
    }

    /// A failed heartbeat is no reason to leave a server; the streams and reports decide that.
    async fn send_heartbeats(&self, channel: &Channel, heartbeats: &mut Heartbeats) -> Result<Infallible> {
        let mut is_first = true;
        loop {
            let begin = Instant::now();
            let pace = self.state().pace;
            let every = pace.heartbeat_every();
            heartbeats.sequence += 1;
            let components = self.state().load(|| random_part(Duration::from_secs(1)).as_secs_f64());
            let report = LoadReport {
                kept: Vec::new(),
                entered: Vec::new(),
                health: Default::default(),
                node: self.id,
                memory: None,
                sequence: heartbeats.sequence,
                components,
                releases: Vec::new(),
                pressure: None,
                pace,
            };
            let is_accepted = post(channel, LOAD_PATH, serde_json::to_vec(&report)?).await.is_ok();
            // With a margin for the way from this server to the leader.
            let late_after = every + (if is_first { pace.quiet_after_lost_server() } else { pace.quiet_after() } - every) / 2;
            if heartbeats.accepted.elapsed() > late_after {
                self.counters.late_heartbeats.fetch_add(1, Relaxed);
            }
            if is_accepted {
                heartbeats.accepted = begin;
            }
            // Nodes that connect together must not stay in step.
            sleep_until((begin + if std::mem::take(&mut is_first) { random_part(every) } else { every }).into()).await;
        }
    }
}

async fn post(channel: &Channel, path: &str, json: Vec<u8>) -> Result<Bytes> {
    let body = request(channel, path, Some(json)).await?;
    Ok(timeout(ANSWER_WAIT_MAX * 2, body.collect()).await??.to_bytes())
}

/// `POST` with `json`, or else `GET`. Returns the body of a success.
async fn request(channel: &Channel, path: &str, json: Option<Vec<u8>>) -> Result<Incoming> {
    let method = if json.is_some() { Method::POST } else { Method::GET };
    let request = Request::builder().method(method).uri(path).header(header::HOST, "localhost");
    let body = json.map_or_else(transport::empty_body, transport::body);
    let response = channel.request(request.header(header::CONTENT_TYPE, "application/json").body(body)?, ANSWER_WAIT_MAX).await?;
    ensure!(response.status().is_success(), "{path} was answered with {}", response.status());
    Ok(response.into_body())
}
