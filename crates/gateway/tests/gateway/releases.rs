//! Requests of an app with two revisions: the trial, weights, previews, fallback and the verdict. In virtual time.

use std::{collections::BTreeMap, time::Duration};

use gateway::{
    Instances, Link, RouteRule, TableBuilder,
    limits::{STALL_AFTER, TRIAL_SAFE_ONLY},
};
use http_body_util::{BodyExt as _, Empty};
use model::{
    gate::{Evidence, Verdict},
    id::{Index, RevisionNumber},
    release::ReleaseRule,
    rollout::Split,
};
use tokio::time::sleep;

use crate::{
    memory::{MemoryBench, after, patient},
    policies::{release_rule, release_table},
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
        let mut release = ReleaseRule { preview: Some("secret".to_owned()), ..release_rule(split) };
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
            .release_reports(|_, _| 0)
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
async fn a_timeout_condemns_a_revision_only_if_the_old_one_succeeds() {
    for (old, verdict) in [("/who", Verdict::Bad), ("/wait", Verdict::Passing), ("/404", Verdict::Passing)] {
        let release = Release::start(Split::Trial, [old, "/wait"]);
        assert_eq!(after(DEADLINE, release.send("GET /")).await.status, 504);
        sleep(DEADLINE).await;
        assert_eq!((release.evidence().outstanding, release.evidence().verdict), (0, verdict), "{old}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_begins_to_hang_gets_no_new_requests_and_is_condemned() {
    let release = Release::start(Split::Watch, ["/who", "/wait"]);
    release.edge.open_gate(200);
    release.check("GET /", 200, "{waited: 200}").await;
    let _held = [release.edge.begin("/").await, release.edge.begin("/").await, release.edge.begin("/").await];
    sleep(STALL_AFTER).await;
    after(Duration::ZERO, release.check("GET /", 20, "{r1: 20}")).await;
    assert_eq!((release.evidence().is_stalled, release.edge.calls()), (true, 223));
    sleep(DEADLINE + STALL_AFTER).await;
    assert_eq!(release.evidence().verdict, Verdict::Bad);
}

#[tokio::test(start_paused = true)]
async fn clients_that_leave_condemn_a_revision_only_if_it_alone_hangs() {
    for (split, patience_ms) in [(Split::Trial, 2_000), (Split::Weight(50), 2_000), (Split::Watch, 2_000), (Split::Watch, 300)] {
        for (old, verdict, lost_max) in [("/who", Verdict::Bad, 15 + 3_000 / patience_ms), ("/wait", Verdict::Passing, 300)] {
            let (release, mut lost) = (Release::start(split, [old, "/wait"]), 0);
            for _ in 0..300 {
                lost += u64::from(tokio::time::timeout(Duration::from_millis(patience_ms), release.send("POST /")).await.is_err());
                sleep(Duration::from_millis(100)).await;
            }
            assert!(release.evidence().verdict == verdict && lost <= lost_max, "{split:?} {old}: {lost} lost, {:?}", release.evidence());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_stands_still_or_breaks_off_is_no_failure() {
    let release = Release::start(Split::Watch, ["/read", "/read"]);
    for seconds in [1, 2, 15, 15, 15] {
        let mut client = release.edge.connect();
        for part in ["POST / HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 9\r\n\r\n", "a"] {
            client.send(part).await;
            sleep(Duration::from_secs(seconds)).await;
        }
    }
    assert_eq!((release.evidence().new.failed, release.evidence().is_stalled), (0, false));
}

#[tokio::test(start_paused = true)]
async fn server_errors_of_grpc_count_in_the_head_and_in_the_trailer() {
    for field in ["Set-Grpc-Status", "Trailer-Status"] {
        for (script, verdict) in [("13\nOnly-In: r2", Verdict::Bad), ("13", Verdict::Passing), ("7\nOnly-In: r2", Verdict::Passing)] {
            let release = Release::start(Split::Watch, ["/script", "/script"]);
            release.count(&format!("POST /\nContent-Type: application/grpc\n{field}: {script}"), 10).await;
            assert_eq!(release.evidence().verdict, verdict, "{field}: {script}");
            assert_eq!(release.edge.log.lines()[0].ends_with("E0527"), script.starts_with("13"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_are_reported_and_neither_fall_back_nor_condemn() {
    for status in ["401", "403", "404", "429", "200\nSet-Grpc-Status: 16"] {
        for (scope, is_reported) in [("\nOnly-In: r2", true), ("", false)] {
            let release = Release::start(Split::Trial, ["/script", "/script"]);
            release.count(&format!("GET /\nStatus: {status}{scope}"), 60).await;
            let evidence = release.evidence();
            assert_eq!((evidence.verdict, evidence.refuses_everybody(), release.edge.calls()), (Verdict::Passing, is_reported, 60));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_browser_has_one_revision_on_hosts_that_its_cookie_does_not_reach() {
    let release = Release::start(Split::Weight(50), ["/who", "/who"]);
    for version in 0..10 {
        let page = release.send(&format!("GET /\nAccept: text/html\nUser-Agent: Mozilla/{version}")).await.body.replace("hello/web.1 ", "");
        release.check(&format!("GET /\nSec-Fetch-Site: same-site\nUser-Agent: Mozilla/{version}"), 5, &format!("{{{page}: 5}}")).await;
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
async fn a_revision_that_serves_alone_borrows_no_file_from_its_standby() {
    let release = Release::start(Split::Watch, ["/who", "/404"]);
    release.publish(Split::Watch, |rule| rule.falls_back = false);
    release.check("GET /\nSec-Fetch-Dest: script", 1, "{r1: 1}").await;
    release.publish(Split::Watch, |rule| (rule.falls_back, rule.serves_alone) = (false, true));
    release.check("GET /\nSec-Fetch-Dest: script", 1, "{404: 1}").await;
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
    release.check("GET /who\nHost: new.localhost", 1, "{r2: 1}").await;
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
    assert_eq!(release.edge.handle.release_reports(|_, _| 0), []);
}

/// Its health checks would pass or fail by the code of the old revision.
#[tokio::test(start_paused = true)]
async fn a_hidden_revision_waits_for_its_own_callee() {
    let edge = MemoryBench::with(patient(|_| {}));
    let (callee, old, new) = (rule("hello/web", 1).component, RevisionNumber(1), RevisionNumber(2));
    let publish = |is_new_ready: bool| {
        let mut builder = TableBuilder::new();
        builder.release(&callee.app, release_rule(Split::Weight(0)));
        for revision in [old, new] {
            let endpoints = if revision == old || is_new_ready { one_endpoint(1) } else { Vec::new() };
            builder.instances(Instances { component: callee.clone(), revision, queue_length: 2, queue_wait: DEADLINE, endpoints });
            builder.link(&callee, revision);
        }
        edge.handle.publish(builder.build());
    };
    publish(false);
    let body = Empty::<bytes::Bytes>::new().map_err(|never| match never {}).boxed();
    let request = http::Request::get("http://web.internal/who").body(body).expect("a request");
    let call = tokio::spawn(edge.links.call(Link { to: callee.clone(), depth: 0, from: Some((callee.app.clone(), new)) }, request));
    sleep(Duration::from_millis(100)).await;
    publish(true);
    let answer = call.await.expect("no panic").into_body().collect().await.expect("a body").to_bytes();
    assert_eq!(answer, "hello/web.1 r2");
}

#[tokio::test(start_paused = true)]
async fn a_file_that_one_revision_lacks_comes_from_the_other() {
    Release::start(Split::Trial, ["/404", "/who"]).check("GET /\nSec-Fetch-Dest: style", 20, "{r2: 20}").await;
    let release = Release::start(Split::Watch, ["/who", "/404"]);
    release.check("GET /\nSec-Fetch-Dest: script", 5, "{r1: 5}").await;
    release.check("GET /\nSec-Fetch-Dest: document", 5, "{404: 5}").await;
    assert_eq!(release.evidence().new.failed, 0);
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_hangs_is_condemned_although_no_path_is_asked_twice() {
    for (scope, verdict) in [("\nOnly-In: r2", Verdict::Bad), ("", Verdict::Passing)] {
        let release = Release::start(Split::Watch, ["/who", "/who"]);
        for (first, second) in ('a'..='z').flat_map(|first| ('a'..='e').map(move |second| (first, second))) {
            let route = RouteRule { path: format!("/{first}{second}"), rewrite: Some("/script".to_owned()), ..rule("hello/web", 0) };
            release.edge.handle.publish(release_table(Split::Watch, [route.clone(), route.clone()]));
            let _ =
                tokio::time::timeout(Duration::from_secs(2), release.send(&format!("GET {}\nWait-Ms: 900000{scope}", route.path))).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(release.evidence().verdict, verdict);
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_first_call_has_changed_speaks_against_no_revision() {
    let used_up = Release::start(Split::Watch, ["/script", "/script"]);
    used_up.check("GET /\nFirst-Status: 500\nStatus: 404", 1, "{404: 1}").await;
    let broken = Release::start(Split::Watch, ["/404", "/trap"]);
    broken.check("GET /", 1, "{404: 1}").await;
    let warmed = Release::start(Split::Watch, ["/wait", "/wait"]);
    warmed.check("GET /", 1, "{504: 1}").await;
    warmed.edge.open_gate(2);
    sleep(DEADLINE).await;
    assert_eq!([used_up, warmed, broken].map(|release| (release.evidence().new.failed, release.edge.calls())), [(0, 3), (0, 3), (1, 3)]);
}

#[tokio::test(start_paused = true)]
async fn writes_that_fail_on_one_path_take_no_other_from_the_new_revision() {
    let release = Release::start(Split::Watch, ["/script", "/script"]);
    release.check("PUT /\nStatus: 500", 3, "{500: 3}").await;
    release.check("POST /\nStatus: 201\nOnly-In: r2", 30, "{201: 30}").await;
    assert!(release.evidence().is_untested);
    release.check("PUT /\nStatus: 500", 3, "{500: 3}").await;
    assert_eq!(release.evidence().verdict, Verdict::Passing);
}

#[tokio::test(start_paused = true)]
async fn a_path_that_only_the_old_revision_answers_stays_in_doubt() {
    let release = Release::start(Split::Watch, ["/who", "/wait"]);
    let held = futures_util::future::join_all((0..4).map(|_| release.edge.begin("/"))).await;
    sleep(STALL_AFTER).await;
    release.check("GET /", 20, "{r1: 20}").await;
    drop(held);
    sleep(STALL_AFTER).await;
    assert_eq!((release.evidence().verdict, release.evidence().is_untested), (Verdict::Passing, true), "they may have been long polls");
    release.edge.open_gate(200);
    release.count("GET /", 200).await;
    assert!(!release.evidence().is_untested);
}

#[tokio::test(start_paused = true)]
async fn reports_a_write_that_the_new_revision_has_no_room_for() {
    let release = Release { capacity: 1, ..Release::start(Split::Watch, ["/who", "/wait"]) };
    release.publish(Split::Watch, |_| {});
    let _held = futures_util::future::join_all((0..3).map(|_| release.edge.begin("/"))).await;
    sleep(Duration::from_millis(1)).await;
    assert!(!release.evidence().is_overloaded);
    release.check("POST /", 1, "{503: 1}").await;
    assert!(release.evidence().is_overloaded);
    let release = Release::start(Split::Watch, ["/who", "/busy"]);
    release.send("POST /").await;
    assert!(release.evidence().is_overloaded, "the instance has refused it");
}

#[tokio::test(start_paused = true)]
async fn reports_overload_while_the_standby_hides_it() {
    for (behaviors, is_overloaded) in [(["/who", "/busy"], true), (["/busy", "/busy"], false), (["/who", "/who"], false)] {
        let release = Release::start(Split::Watch, behaviors);
        release.send("GET /").await;
        assert_eq!(release.evidence().is_overloaded, is_overloaded, "{behaviors:?}");
        sleep(gateway::limits::OVERLOAD_REMEMBERED).await;
        assert!(!release.evidence().is_overloaded);
    }
}

#[tokio::test(start_paused = true)]
async fn a_canary_takes_no_request_that_the_route_of_another_app_refuses() {
    let release = Release::start(Split::Weight(1), ["/who", "/who"]);
    let mut builder = TableBuilder::changing(release_table(Split::Weight(1), [rule("hello/web", 1), rule("hello/web", 2)]));
    builder.route(RouteRule { path: "/admin".to_owned(), methods: vec!["GET".to_owned()], ..rule("admin/web", 1) }).expect("a valid route");
    release.edge.handle.publish(builder.build());
    release.check("POST /admin", 5, "{405: 5}").await;
}

#[tokio::test(start_paused = true)]
async fn the_trial_leaves_out_a_route_that_begins_to_take_sockets() {
    let release = Release::start(Split::Trial, ["/who", "/who"]);
    let sockets =
        RouteRule { policy: crate::policies::policy(serde_json::json!({"websocket": true}), Default::default()), ..rule("hello/web", 2) };
    release.edge.handle.publish(release_table(Split::Trial, [rule("hello/web", 1), sockets]));
    release.check("GET /who", 20, "{r1: 20}").await;
}
