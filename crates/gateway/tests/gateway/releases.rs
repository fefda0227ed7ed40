//! Requests of an app with two revisions: the trial, weights, previews, fallback and the verdict. In virtual time.

use std::{collections::BTreeMap, time::Duration};

use gateway::{
    Instances, RouteRule, TableBuilder,
    limits::{HEDGE_SILENT_AFTER, HEDGE_TRIAL_AFTER, TRIAL_SAFE_ONLY},
};
use model::{
    gate::{Evidence, Verdict},
    id::{Index, RevisionNumber},
    release::ReleaseRule,
    rollout::{RolloutSpec, Split},
};
use tokio::time::sleep;

use crate::{
    memory::{MemoryBench, after, patient},
    support::{DEADLINE, Reply, one_endpoint, rule},
};

/// The stub's behavior in r1 and in r2: every path of the route `/` is rewritten to it. r2 also has the host `new.localhost`.
struct Release {
    edge: MemoryBench,
    behaviors: [&'static str; 2],
    capacity: u32,
}

impl Release {
    fn start(split: Split, behaviors: [&'static str; 2]) -> Self {
        let release = Self { edge: MemoryBench::with(patient(|_| {})), behaviors, capacity: 100 };
        release.publish(split, |_| {});
        release
    }

    fn publish(&self, split: Split, change: impl FnOnce(&mut ReleaseRule)) {
        let (old, new, gate) = (RevisionNumber(1), RevisionNumber(2), RolloutSpec::usual().gate);
        let preview = Some("secret".to_owned());
        let mut release = ReleaseRule { id: Index(1), new, old, split, gate, falls_back: true, preview, same_triggers: Vec::new() };
        change(&mut release);
        let mut builder = TableBuilder::new();
        builder.release(&"hello".parse().expect("an app"), release);
        for (revision, behavior) in (1..).zip(self.behaviors) {
            let rule = RouteRule { exact: true, rewrite: Some(behavior.to_owned()), ..rule("hello/web", revision) };
            let (component, endpoints) = (rule.component.clone(), one_endpoint(self.capacity));
            builder.instances(Instances { component, revision: rule.revision, queue_length: 2, queue_wait: DEADLINE, endpoints });
            builder.route(rule).expect("a valid route");
        }
        builder.route(RouteRule { host: "new.localhost".to_owned(), ..rule("hello/web", 2) }).expect("a valid route");
        self.edge.handle.publish(builder.build());
    }

    /// `head` is the request line without its version, and further header lines.
    async fn send(&self, head: &str) -> Reply {
        let (line, headers) = head.split_once('\n').unwrap_or((head, "Accept: */*"));
        let host = if headers.contains("Host:") { "" } else { "Host: hello.localhost\r\n" };
        let mut client = self.edge.connect();
        client.send(format!("{line} HTTP/1.1\r\n{host}{}\r\n\r\n", headers.replace('\n', "\r\n"))).await;
        client.reply().await
    }

    /// How often each revision answers, and each other status.
    async fn count(&self, head: &str, requests: usize) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for _ in 0..requests {
            let reply = self.send(head).await;
            let key = if reply.status == 200 { reply.body.replace("hello/web.1 ", "") } else { reply.status.to_string() };
            *counts.entry(key).or_default() += 1;
        }
        counts
    }

    async fn check(&self, head: &str, requests: usize, expected: &str) {
        assert_eq!(format!("{:?}", self.count(head, requests).await).replace('"', ""), expected, "{head}");
    }

    fn evidence(&self) -> Evidence {
        self.edge
            .handle
            .release_reports()
            .pop()
            .and_then(|mut report| report.components.pop_first())
            .unwrap_or_else(|| ("web".parse().expect("a name"), Evidence::default()))
            .1
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_traps_loses_no_get_and_is_condemned_after_three() {
    for split in [Split::Trial, Split::Weight(50), Split::Watch] {
        let release = Release::start(split, ["/who", "/trap"]);
        let news = release.edge.handle.watch_releases();
        release.check("GET /", 100, "{r1: 100}").await;
        let Evidence { verdict, new_total, failure, .. } = release.evidence();
        assert_eq!((verdict, new_total.failed, release.edge.calls()), (Verdict::Bad, 3, 103), "{split:?}");
        assert_eq!(failure.map(|failure| (failure.request, failure.result)), Some(("GET /".into(), "E0304 trap".into())));
        assert_eq!(release.edge.metric(r#"gateway_release_fallbacks_total{namespace="default",app="hello",component="web"}"#), Some(3.0));
        assert!(news.has_changed().expect("the gateway runs"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_trial_risks_no_post_at_first_and_three_at_most() {
    let release = Release::start(Split::Trial, ["/who", "/trap"]);
    release.check("POST /", 50, "{r1: 50}").await;
    sleep(TRIAL_SAFE_ONLY).await;
    release.check("POST /", 50, "{500: 3, r1: 47}").await;
    assert_eq!(release.evidence().verdict, Verdict::Bad);

    // The verdict outlasts a new table, but not a new release.
    release.publish(Split::Watch, |_| {});
    release.check("POST /", 5, "{r1: 5}").await;
    release.publish(Split::Watch, |rule| rule.id = Index(2));
    release.check("POST /", 1, "{500: 1}").await;
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_hangs_delays_one_get_and_is_condemned_by_its_timeout() {
    for (split, delay) in [(Split::Trial, HEDGE_TRIAL_AFTER), (Split::Watch, HEDGE_SILENT_AFTER)] {
        let release = Release::start(split, ["/who", "/wait"]);
        assert_eq!(after(delay, release.send("GET /")).await.body, "hello/web.1 r1");
        assert_eq!((release.evidence().outstanding, release.evidence().verdict), (1, Verdict::Passing));
        release.check("POST /", 5, "{r1: 5}").await;
        sleep(DEADLINE).await;
        assert_eq!((release.evidence().outstanding, release.evidence().verdict), (0, Verdict::Bad));
        assert_eq!(after(Duration::ZERO, release.send("GET /")).await.body, "hello/web.1 r1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_begins_to_hang_is_left_after_three_gets() {
    let release = Release::start(Split::Watch, ["/who", "/wait"]);
    release.edge.open_gate(200);
    release.check("GET /", 200, "{waited: 200}").await;
    for _ in 0..3 {
        assert!(!release.evidence().is_stalled);
        assert_eq!(after(HEDGE_SILENT_AFTER, release.send("GET /")).await.body, "hello/web.1 r1");
    }
    after(Duration::ZERO, release.check("POST /", 1, "{r1: 1}")).await;
    assert!(release.evidence().is_stalled);
    sleep(DEADLINE).await;
    assert_eq!(release.evidence().verdict, Verdict::Bad);
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_is_no_failure_and_a_client_that_gives_up_is_one() {
    let release = Release::start(Split::Trial, ["/who", "/wait"]);
    release.send("GET /").await;
    release.edge.open_gate(1);
    sleep(Duration::from_millis(1)).await;
    assert_eq!((release.evidence().new.answered, release.evidence().new.failed), (1, 0));

    release.publish(Split::Watch, |_| {});
    for (patience_ms, failed) in [(100, 0), (1_500, 1)] {
        assert!(tokio::time::timeout(Duration::from_millis(patience_ms), release.send("POST /")).await.is_err());
        sleep(Duration::from_millis(1)).await;
        assert_eq!((release.evidence().new.failed, release.evidence().outstanding), (failed, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn failures_of_both_revisions_and_overload_are_not_counted() {
    for (behaviors, expected) in [(["/trap", "/trap"], "{500: 30}"), (["/who", "/busy"], "{r1: 30}")] {
        let release = Release::start(Split::Watch, behaviors);
        release.check("GET /", 30, expected).await;
        assert_eq!((release.evidence().verdict, release.evidence().new.answered), (Verdict::Passing, 0), "{behaviors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_of_the_new_revision_does_not_hold_up_the_old_one() {
    let release = Release { capacity: 1, ..Release::start(Split::Watch, ["/who", "/wait"]) };
    release.publish(Split::Watch, |_| {});
    let mut held = Vec::new();
    for _ in 0..3 {
        held.push(release.edge.connect());
        held.last_mut().expect("one").send("POST / HTTP/1.1\r\nHost: hello.localhost\r\n\r\n").await;
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(after(Duration::ZERO, release.send("GET /")).await.body, "hello/web.1 r1");
}

#[tokio::test(start_paused = true)]
async fn without_auto_rollback_the_gateway_only_counts() {
    let release = Release::start(Split::Watch, ["/who", "/trap"]);
    release.publish(Split::Watch, |rule| rule.falls_back = false);
    release.check("GET /", 10, "{500: 10}").await;
    assert_eq!(release.evidence().verdict, Verdict::Suspect);
}

#[tokio::test(start_paused = true)]
async fn weights_split_requests_and_browsers_keep_their_number() {
    let release = Release::start(Split::Weight(30), ["/who", "/who"]);
    assert!((200..400).contains(&release.count("GET /", 1_000).await["r2"]));
    release.check("GET /\nCookie: shoal-release=29", 20, "{r2: 20}").await;
    release.check("GET /\nCookie: shoal-release=30", 20, "{r1: 20}").await;
    assert_eq!(release.send("GET /").await.header("set-cookie"), None);
    assert!(release.send("GET /\nAccept: text/html").await.header("set-cookie").is_some_and(|cookie| cookie.starts_with("shoal-release=")));
    release.check("GET /who\nHost: new.localhost\nCookie: shoal-release=29", 1, "{r2: 1}").await;
    release.check("GET /who\nHost: new.localhost\nCookie: shoal-release=30", 1, "{404: 1}").await;
}

#[tokio::test(start_paused = true)]
async fn only_the_token_shows_a_hidden_revision_and_its_failures_are_not_counted() {
    let release = Release::start(Split::Weight(0), ["/who", "/trap"]);
    release.check("GET /\nCookie: shoal-release=0; shoal-preview=guess", 10, "{r1: 10}").await;
    release.check("GET /\nShoal-Preview: secret", 10, "{500: 10}").await;
    release.check("GET /who\nHost: new.localhost", 1, "{404: 1}").await;
    let page = release.send("GET /who?shoal-preview=secret\nHost: new.localhost").await;
    assert_eq!((&*page.body, page.header("cache-control")), ("hello/web.1 r2", Some("no-store")));
    assert_eq!(page.header("set-cookie"), Some("shoal-preview=secret; Path=/; HttpOnly; SameSite=Lax"));
    let left = release.send("GET /?shoal-preview=\nCookie: shoal-preview=secret").await;
    assert!(left.body.ends_with("r1") && left.header("set-cookie").is_some_and(|cookie| cookie.contains("Max-Age=0")), "{left:?}");
    assert_eq!(release.edge.handle.release_reports(), []);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_one_revision_lacks_comes_from_the_other() {
    Release::start(Split::Trial, ["/404", "/who"]).check("GET /", 20, "{r2: 20}").await;
    let release = Release::start(Split::Watch, ["/who", "/404"]);
    release.check("GET /\nSec-Fetch-Dest: script", 5, "{r1: 5}").await;
    release.check("GET /\nSec-Fetch-Dest: document", 5, "{404: 5}").await;
    assert_eq!(release.evidence().new.failed, 0);
}
