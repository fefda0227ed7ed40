//! The log store as a whole: filters, rate limits, rotation and followers.

use std::time::Duration;

use api::{
    time::Time,
    v1::{AccessLine, LogQuery},
};

use super::*;
use crate::{
    config::LogConfig,
    guest_queue::LogRate,
    tests::{ANY_RATE, line},
};

const DEADLINE: Duration = Duration::from_secs(20);

fn access(component: Option<&str>, at: u64, request: &str, status: u16) -> AccessLine {
    AccessLine {
        at: Time(Timestamp(at)),
        request_id: request.to_owned(),
        component: component.map(|text| text.parse().unwrap()),
        revision: None,
        ordinal: None,
        node: String::new(),
        client: "127.0.0.1".into(),
        method: "GET".into(),
        host: "hello.localhost".into(),
        path: "/".into(),
        protocol: "HTTP/1.1".into(),
        trace_id: None,
        status,
        code: None,
        grpc_status: None,
        failure: None,
        request_bytes: 0,
        response_bytes: 0,
        duration_micros: 1,
    }
}

fn keep(store: &LogStore, line: AccessLine) {
    let component = line.component.clone();
    store.push_access(component.as_ref(), |node, out| {
        serde_json::to_writer(out, &LogEntry::Access(AccessLine { node: node.to_owned(), ..line })).unwrap();
    });
}

struct Fixture {
    rate: LogRate,
    store: Option<Arc<LogStore>>,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new(file_bytes_max: u64) -> Self {
        let mut fixture = Self { rate: ANY_RATE, store: None, directory: tempfile::tempdir().unwrap() };
        fixture.reopen(file_bytes_max);
        fixture
    }

    fn reopen(&mut self, file_bytes_max: u64) {
        self.store = None;
        let config = LogConfig { file_bytes_max, ..LogConfig::new(self.directory.path().to_owned(), "one".into(), self.rate) };
        self.store = Some(Arc::new(LogStore::start(config).unwrap()));
    }

    fn store(&self) -> &Arc<LogStore> {
        self.store.as_ref().unwrap()
    }

    async fn ask(&self, query: LogQuery) -> Vec<String> {
        let mut chunks = self.store().query(query.try_into().unwrap()).await.unwrap();
        let mut bytes = Vec::new();
        while let Some(chunk) = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap() {
            bytes.extend_from_slice(&chunk);
        }
        String::from_utf8(bytes).unwrap().lines().map(brief).collect()
    }

    async fn check(&self, query: LogQuery, expected: &[&str]) {
        assert_eq!(self.ask(query.clone()).await, expected, "{query:?}");
    }
}

fn brief(text: &str) -> String {
    match serde_json::from_str(text).unwrap() {
        LogEntry::Line(line) => {
            assert_eq!(line.node, "one");
            format!("{} {}", line.component, line.text)
        }
        LogEntry::Access(line) => {
            assert_eq!(line.node, "one");
            format!("{} {}", line.request_id, line.status)
        }
        LogEntry::Absent { node, .. } => panic!("a worker does not report the absent node {node}"),
        LogEntry::Dropped { lines, component, .. } => format!("dropped {lines} {}", component.unwrap()),
    }
}

fn query(app: &str) -> LogQuery {
    LogQuery { app: Some(app.parse().unwrap()), ..LogQuery::default() }
}

#[tokio::test]
async fn filters_select_matching_lines() {
    let fixture = Fixture::new(1 << 20);
    let store = fixture.store();
    store.push_line(line("hello/web", 10, Some("a"), "first"));
    store.push_line(line("hello/api", 20, None, "second"));
    store.push_line(line("team/other/web", 15, None, "elsewhere"));
    store.push_line(line("hello/web", 30, Some("b"), "third"));
    keep(store, access(Some("hello/web"), 12, "a", 200));
    keep(store, access(Some("hello/web"), 32, "b", 503));
    keep(store, access(None, 40, "c", 404));

    fixture.check(query("hello"), &["hello/web first", "hello/api second", "hello/web third"]).await;
    fixture.check(query("team/other"), &["team/other/web elsewhere"]).await;
    fixture.check(query("absent"), &[]).await;
    fixture.check(LogQuery::default(), &["hello/web first", "team/other/web elsewhere", "hello/api second", "hello/web third"]).await;
    fixture.check(LogQuery { component: Some("api".parse().unwrap()), ..query("hello") }, &["hello/api second"]).await;
    fixture.check(LogQuery { tail: Some(1), ..query("hello") }, &["hello/web third"]).await;
    fixture.check(LogQuery { tail: Some(0), ..query("hello") }, &[]).await;
    fixture.check(LogQuery { since: Some(Time(Timestamp(20))), ..query("hello") }, &["hello/api second", "hello/web third"]).await;
    fixture.check(LogQuery { grep: Some("ir".into()), ..query("hello") }, &["hello/web first", "hello/web third"]).await;
    fixture.check(LogQuery { request: Some("b".into()), ..query("hello") }, &["hello/web third"]).await;
    let with_access = LogQuery { request: Some("b".into()), access: true, ..LogQuery::default() };
    fixture.check(with_access, &["hello/web third", "b 503"]).await;
    for status in ["5xx", "failed"] {
        fixture.check(LogQuery { status: Some(status.into()), ..query("hello") }, &["b 503"]).await;
    }
    fixture.check(LogQuery { status: Some("404".into()), ..LogQuery::default() }, &["c 404"]).await;

    fixture.store().push_line(line("hello/web", 50, Some(api::v1::HEALTH_CHECK_REQUEST_ID), "checked"));
    fixture.check(LogQuery { tail: Some(1), ..query("hello") }, &["hello/web checked"]).await;
    fixture.check(LogQuery { tail: Some(1), no_health_checks: true, ..query("hello") }, &["hello/web third"]).await;
}

#[tokio::test]
async fn lines_survive_a_restart_and_old_ones_are_rotated_out() {
    let mut fixture = Fixture::new(600);
    for number in 0..20 {
        fixture.store().push_line(line("hello/web", number, None, &format!("line {number}")));
    }
    fixture.reopen(600);
    let kept = fixture.ask(query("hello")).await;
    assert!(kept.len() > 2 && kept.len() < 20, "{kept:?}");
    assert_eq!(kept.last().unwrap(), "hello/web line 19");
    let written: u64 = std::fs::read_dir(fixture.directory.path().join("default/hello/web"))
        .unwrap()
        .map(|entry| entry.unwrap().metadata().unwrap().len())
        .sum();
    assert!(written <= 1_200, "{written} bytes");
}

#[tokio::test]
async fn drops_and_counts_lines_above_the_rate_limit_per_component() {
    let mut fixture = Fixture::new(64 << 20);
    fixture.rate = LogRate { lines: 100, bytes: 1 << 20 };
    fixture.reopen(64 << 20);
    let sent = 50_000;
    for number in 0..sent {
        fixture.store().push_line(line("noisy/web", number, None, "x"));
        if number % 500 == 0 {
            fixture.store().push_line(line("quiet/web", number, None, "hello"));
        }
    }
    let mut lines = 0;
    let mut dropped = 0;
    for received in fixture.ask(query("noisy")).await {
        match received.strip_prefix("dropped ") {
            Some(count) => dropped += count.strip_suffix(" noisy/web").unwrap().parse::<u64>().unwrap(),
            None => lines += 1,
        }
    }
    assert_eq!(dropped, fixture.store().dropped());
    assert_eq!(dropped, fixture.store().dropped_of(&"noisy/web".parse().unwrap()));
    assert!(dropped > 0, "{sent} lines exceed the burst");
    assert_eq!(lines + dropped, sent);
    assert_eq!(fixture.ask(query("quiet")).await.len(), 100);
}

#[tokio::test]
async fn follow_returns_each_line_once() {
    let fixture = Fixture::new(1 << 20);
    fixture.store().push_line(line("hello/web", 1, None, "before"));
    let follow = LogQuery { follow: true, ..query("hello") };
    let mut chunks = fixture.store().query(follow.try_into().unwrap()).await.unwrap();
    fixture.store().push_line(line("hello/web", 2, None, "after"));
    fixture.store().push_line(line("other/web", 3, None, "not asked for"));
    fixture.store().push_line(line("hello/web", 4, None, "last"));
    let mut received = Vec::new();
    while received.last().is_none_or(|last| last != "hello/web last") {
        let chunk = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap().expect("the stream goes on");
        received.extend(std::str::from_utf8(&chunk).unwrap().lines().map(brief));
    }
    assert_eq!(received, ["hello/web before", "hello/web after", "hello/web last"]);
}

/// Goal: a client that follows a quiet app on a busy node does not take the connection for dead.
#[tokio::test]
async fn follow_sends_keep_alives_while_other_apps_log() {
    let fixture = Fixture::new(1 << 20);
    let filter: Arc<LogFilter> = Arc::new(LogQuery { follow: true, ..query("hello") }.try_into().unwrap());
    let follower = fixture.store().snapshot(filter.clone()).await.unwrap().follower;
    let (sender, mut chunks) = mpsc::channel(1);
    let other_app = async {
        loop {
            fixture.store().push_line(line("other/web", 1, None, "not asked for"));
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = follow(follower, &filter, sender, Duration::from_millis(300)) => panic!("the stream ended"),
        () = other_app => {}
        chunk = timeout(DEADLINE, chunks.recv()) => assert_eq!(chunk.expect("a keep-alive").unwrap(), "\n"),
    }
}

#[tokio::test]
async fn keeps_long_lines_and_truncates_at_the_limit() {
    let mut fixture = Fixture::new(1 << 20);
    // Escaped JSON: a line is longer in the file than its text.
    let text = format!("{{\"trace\":\"{}\"}}", "at f (a.js:1)\\n".repeat(4_200));
    assert!((60 << 10..crate::limits::TEXT_BYTES_MAX).contains(&text.len()), "{}", text.len());
    let mut chunks = fixture.store().query(LogQuery { follow: true, ..query("hello") }.try_into().unwrap()).await.unwrap();
    fixture.store().push_line(line("hello/web", 1, None, &text));
    let followed = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap().expect("the stream goes on");
    let expected = format!("hello/web {text}");
    assert!(brief(std::str::from_utf8(&followed).unwrap()) == expected, "the follower received a truncated line");
    fixture.reopen(1 << 20);
    assert!(fixture.ask(query("hello")).await == [expected], "the file has a truncated line");

    fixture.store().push_line(line("other/web", 1, None, &"é".repeat(crate::limits::TEXT_BYTES_MAX / 2 + 10)));
    let cut = fixture.ask(query("other")).await.remove(0);
    assert!(cut.ends_with("é … 20 bytes cut"));
}

#[tokio::test]
async fn follow_returns_access_lines() {
    let fixture = Fixture::new(1 << 20);
    keep(fixture.store(), access(Some("hello/web"), 1, "before", 200));
    let follow = LogQuery { follow: true, access: true, ..query("hello") };
    let mut chunks = fixture.store().query(follow.try_into().unwrap()).await.unwrap();
    for (component, request) in [("hello/web", "one"), ("hello/web", "two"), ("other/web", "not asked for"), ("hello/web", "last")] {
        keep(fixture.store(), access(Some(component), 2, request, 503));
    }
    let mut received = Vec::new();
    while received.last().is_none_or(|last| last != "last 503") {
        let chunk = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap().expect("the stream goes on");
        received.extend(std::str::from_utf8(&chunk).unwrap().lines().map(brief));
    }
    assert_eq!(received, ["before 200", "one 503", "two 503", "last 503"]);
}

/// Goal: a client that does not read its response blocks neither memory nor other queries for long.
#[tokio::test]
async fn unread_queries_release_their_slot_and_report_dropped_lines() {
    let fixture = Fixture::new(4 << 20);
    let sent = 60;
    let text = "x".repeat(16 << 10);
    (0..sent).for_each(|number| fixture.store().push_line(line("hello/web", number, None, &text)));
    let mut untaken = Vec::new();
    for _ in 0..crate::limits::QUERY_SLOTS_MAX {
        let mut chunks = fixture.store().query(query("hello").try_into().unwrap()).await.unwrap();
        // The query holds the remaining lines now.
        let first = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap().unwrap();
        untaken.push((first.to_vec(), chunks));
    }
    assert_eq!(fixture.ask(query("hello")).await.len() as u64, sent);
    let mut missing = 0;
    for (mut bytes, mut chunks) in untaken {
        while let Some(chunk) = tokio::time::timeout(DEADLINE, chunks.recv()).await.unwrap() {
            bytes.extend_from_slice(&chunk);
        }
        let mut received = 0;
        for text in std::str::from_utf8(&bytes).unwrap().lines() {
            match serde_json::from_str(text).unwrap() {
                LogEntry::Dropped { lines, .. } => (received, missing) = (received + lines, missing + lines),
                _ => received += 1,
            }
        }
        assert_eq!(received, sent);
    }
    assert!(missing > 0, "a query released its slot");
}
