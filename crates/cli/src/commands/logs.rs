//! `shoal logs`: streams component logs and access lines from the nodes.

use std::{
    collections::{HashSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
};

use api::v1::{LogEntry, LogQuery, OTHER_NODES};
use clap::Args;
use model::id::Timestamp;

use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::{self, Target},
    output::{age, log_lines},
    reconnect::{self, Reconnect},
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Marks: `|` written to stdout, `!` to stderr, `#` from the host about the guest, `>` a request that was answered.")]
pub struct LogsArgs {
    /// An app or one of its components; optional with --request or --node.
    #[arg(value_name = "APP[/COMPONENT]", required_unless_present_any = ["request", "node"])]
    target: Option<String>,
    /// Keep following the log.
    #[arg(short, long)]
    follow: bool,
    /// Include access lines.
    #[arg(long)]
    access: bool,
    /// Only from this time on: a duration before now (10m) or a time (RFC 3339).
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only the last N lines.
    #[arg(long, value_name = "N")]
    tail: Option<u32>,
    /// Only lines with this text.
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Only lines of this request id.
    #[arg(long, value_name = "ID")]
    request: Option<String>,
    /// Only requests with this status: 404, 5xx, or `failed` for every failed request; implies --access.
    #[arg(long, value_name = "STATUS")]
    status: Option<String>,
    /// Leave out what the component wrote during health checks.
    #[arg(long)]
    no_health_checks: bool,
    /// Only lines of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Ask all nodes, which takes seconds. Above 200 workers the default is the nodes with the app's instances, load or failures.
    #[arg(long, conflicts_with_all = ["node", "follow"])]
    all_nodes: bool,
    /// Print the time before each line.
    #[arg(short, long)]
    timestamps: bool,
    /// Print one JSON object per line.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

pub async fn run(args: LogsArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let query = query(&args, session)?;
    let shape = log_lines::LogLineFormat { color: terminal.out_color, timestamps: args.timestamps, request_ids: args.request.is_some() };
    let show = |entry: &LogEntry| match args.output {
        Some(_) => terminal.print(serde_json::to_string(entry).expect("an entry has string keys only")),
        None => match entry {
            LogEntry::Absent { node, reason } if node == OTHER_NODES => terminal.eprint(reason),
            _ => terminal.print(log_lines::text(entry, shape)),
        },
    };
    if args.follow {
        // An unknown name would never get a line.
        check_target(&query, session).await?;
        return follow(query, session, show).await;
    }
    let mut entries = reconnect::open_stream(session, async |client| client.logs(&query).await).await?;
    let mut shown = 0_u64;
    while let Some(entry) = entries.next().await? {
        shown += u64::from(!matches!(&entry, LogEntry::Absent { node, .. } if node == OTHER_NODES));
        show(&entry);
    }
    if shown == 0 {
        // An unknown name looks like an app without log lines. A deleted app may still have lines, so the name is
        // checked only here.
        check_target(&query, session).await?;
        terminal.hint(no_lines_hint(&query));
    }
    Ok(Exit::Done)
}

/// # Errors
/// E0402 when the app or the component of `query` does not exist.
async fn check_target(query: &LogQuery, session: &Session) -> Result<(), Failure> {
    let Some(app) = &query.app else { return Ok(()) };
    let known = session.client().await?.app(app).await?.status.components;
    match query.component.iter().find(|name| known.iter().all(|one| one.name != **name)) {
        Some(name) => Err(target::no_component(app, name, &session.namespace_flag(&app.namespace))),
        None => Ok(()),
    }
}

/// Repeated failures are logged only now and then, so most requests of a burst have only an access line.
fn no_lines_hint(query: &LogQuery) -> &'static str {
    match query.request {
        Some(_) if !query.access => "no lines; repeated failures are logged only occasionally: --access shows how the request was answered",
        _ => "no lines",
    }
}

/// Follows the log until Ctrl-C, and reconnects.
pub(super) async fn follow(mut query: LogQuery, session: &Session, show: impl Fn(&LogEntry)) -> Outcome {
    let mut reconnect = Reconnect::new(session);
    let mut recent = ShownLines::default();
    loop {
        let client = session.client().await?;
        let broke = match client.logs(&query).await {
            Ok(mut entries) => loop {
                match entries.next().await {
                    Ok(Some(entry)) => {
                        reconnect.reset();
                        if recent.insert(&entry) {
                            show(&entry);
                        }
                    }
                    Ok(None) => break None,
                    Err(error) => break Some(error),
                }
            },
            Err(error) => Some(error),
        };
        let resume_from = recent.resume_from();
        // Without a line to resume from, `--tail 0` must still skip the history.
        let tail = query.tail.filter(|tail| *tail == 0 && resume_from.is_none());
        query = LogQuery { since: resume_from.map(Into::into).or(query.since), tail, ..query };
        reconnect.backoff(broke).await?;
    }
}

/// How far the lines of one node may lag behind those of another when the stream breaks.
const OVERLAP_MILLIS: u64 = 5_000;

/// Bounds the memory for the deduplication.
const RECENT_MAX: usize = 20_000;

/// Deduplicates lines after a reconnect, which requests the log again from an earlier time.
#[derive(Debug, Default)]
struct ShownLines {
    shown: VecDeque<(Timestamp, u64)>,
    /// Lines from the previous connections.
    previous: HashSet<(Timestamp, u64)>,
}

impl ShownLines {
    /// Whether `entry` was not shown yet; remembers it.
    fn insert(&mut self, entry: &LogEntry) -> bool {
        let at = match entry {
            LogEntry::Line(line) => line.at.0,
            LogEntry::Access(line) => line.at.0,
            // Reported for each connection.
            LogEntry::Absent { .. } | LogEntry::Dropped { .. } => return true,
        };
        let mut hasher = DefaultHasher::new();
        serde_json::to_string(entry).expect("an entry has string keys only").hash(&mut hasher);
        let key = (at, hasher.finish());
        if self.previous.contains(&key) {
            return false;
        }
        self.shown.push_back(key);
        while self.shown.len() > RECENT_MAX || self.shown.front().is_some_and(|(first, _)| first.0 + OVERLAP_MILLIS < at.0) {
            self.shown.pop_front();
        }
        true
    }

    /// The time to resume from after the stream ended; none when no line was shown.
    fn resume_from(&mut self) -> Option<Timestamp> {
        self.previous.extend(self.shown.iter().copied());
        let newest = self.shown.iter().map(|(at, _)| at.0).max()?;
        // Lines that were dropped from the memory would be shown again.
        let oldest = self.shown.front().filter(|_| self.shown.len() >= RECENT_MAX).map_or(0, |(at, _)| at.0 + 1);
        let since = newest.saturating_sub(OVERLAP_MILLIS).max(oldest);
        self.previous.retain(|(at, _)| at.0 >= since);
        Some(Timestamp(since))
    }
}

fn query(args: &LogsArgs, session: &Session) -> Result<LogQuery, Failure> {
    let target = args.target.as_deref().map(|text| Target::parse(text, &session.namespace())).transpose()?;
    let since = args.since.as_deref().map(|text| age::parse_since(text, age::now())).transpose();
    let (app, component) = target.map(|target| (target.app, target.component)).unzip();
    Ok(LogQuery {
        app,
        component: component.flatten(),
        follow: args.follow,
        tail: args.tail,
        since: since.map_err(|message| Failure::usage(message, ""))?,
        grep: args.grep.clone(),
        access: args.access || args.status.is_some(),
        request: args.request.clone(),
        request_prefix: None,
        status: args.status.clone(),
        no_health_checks: args.no_health_checks,
        node: args.node.clone(),
        all_nodes: args.all_nodes,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hints_at_access_lines_for_request_without_lines() {
        let asked =
            |request: Option<&str>, access| no_lines_hint(&LogQuery { request: request.map(str::to_owned), access, ..LogQuery::default() });
        assert!(asked(Some("a1"), false).contains("--access"));
        assert_eq!((asked(Some("a1"), true), asked(None, false)), ("no lines", "no lines"));
    }

    #[test]
    fn resumed_log_has_no_duplicates_and_no_gaps() {
        let line = |at: u64, text: &str| -> LogEntry {
            let at = api::time::Time(Timestamp(1_700_000_000_000 + at));
            serde_json::from_value(json!({"type": "line", "at": at, "component": "a/web", "revision": 1, "stream": "stdout", "text": text}))
                .expect("valid API JSON")
        };
        let mut recent = ShownLines::default();
        assert_eq!(recent.resume_from(), None, "nothing was shown: the same request is repeated");
        assert!(
            recent.insert(&line(0, "long ago")) && recent.insert(&line(9_000, "x")) && recent.insert(&line(9_000, "x")),
            "written twice"
        );
        assert_eq!(recent.resume_from(), Some(Timestamp(1_700_000_004_000)));
        assert!(!recent.insert(&line(9_000, "x")), "already shown");
        assert!(recent.insert(&line(8_990, "of another node, which was behind")) && recent.insert(&line(9_001, "y")));
        recent.resume_from();
        assert!(!recent.insert(&line(9_000, "x")) && !recent.insert(&line(8_990, "of another node, which was behind")));
        assert!(recent.insert(&LogEntry::Absent { node: "n".to_owned(), reason: "away".to_owned() }));
    }
}
