//! The dashboard in a real browser. A test is skipped aloud where Chromium is not installed. `SHOAL_SCREENSHOTS=DIR` saves pictures.

use std::time::Duration;

use cluster_tests::{
    browser::{Browser, ENTER, ESCAPE, TAB},
    cluster::Cluster,
    free_address, guest,
    load::Load,
    node::{CommandOutput, Node},
    queue, raw,
    store::{self, app},
    volume,
};
use serde_json::{Value, json};

const APP_NAMES: &str = "return [...document.querySelectorAll('[data-app]')].map(link => link.textContent)";

/// Waits until the element `id` is visible and contains `text`.
async fn until_shown(browser: &Browser, id: &str, text: &str) {
    let element = format!("document.getElementById('{id}')");
    browser.wait_for(&format!("{element}.checkVisibility() && {element}.textContent.includes({})", json!(text))).await;
}

/// Presses Tab until the element of `selector` has the focus.
async fn tab_to(browser: &Browser, selector: &str) {
    for _ in 0..30 {
        browser.press(TAB).await;
        if browser.run(&format!("return document.activeElement.matches('{selector}')")).await == true {
            return;
        }
    }
    panic!("the keyboard does not reach {selector}");
}

/// Clicks the element of `selector` as soon as there is one.
async fn click(browser: &Browser, selector: &str) {
    let element = format!("document.querySelector({})", json!(selector));
    browser.wait_for(&format!("{element}?.checkVisibility() && ({element}.click(), true)")).await;
}

/// Checks that the page fits a laptop and a phone, and takes their pictures in light and dark.
async fn check_layout(browser: &Browser, name: &str) {
    for (width, height) in [(360, 1600), (1280, 1100)] {
        browser.resize(width, height).await;
        assert_eq!(browser.run("const page = document.documentElement; return page.scrollWidth - page.clientWidth").await, 0, "{name}");
        for (scheme, is_dark) in [("dark", true), ("light", false)] {
            browser.set_dark(is_dark).await;
            browser.screenshot(&format!("{name}-{width}-{scheme}")).await;
        }
    }
}

/// Waits until the chart `title` has bars and the headline `figure`.
async fn until_chart(browser: &Browser, title: &str, figure: &str) {
    let chart = format!("document.querySelector('[data-chart={title}]:has(rect) b')");
    browser.wait_for(&format!("{chart}?.textContent.match(/^{figure}$/)")).await;
}

async fn crash(node: &Node) {
    assert_eq!(raw::get(&node.http, "crash.localhost", "/").await.unwrap().status, 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn page_has_a_strict_security_policy() {
    let node = Node::start().await;
    let page = raw::get(&node.api, &node.api, "/").await.unwrap();
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    assert_eq!((page.header("x-content-type-options"), page.header("x-frame-options")), ("nosniff", "DENY"));
    let policy = page.header("content-security-policy");
    for part in ["default-src 'none'", "script-src 'sha256-", "style-src 'sha256-", "frame-ancestors 'none'", "require-trusted-types-for"] {
        assert!(policy.contains(part), "{policy}");
    }
    assert!(!policy.contains("unsafe"), "{policy}");
    assert_eq!(raw::get(&node.api, "other.example", "/").await.unwrap().status, 421);
    let url = format!("dashboard=\"http://{}/\"", node.api);
    cluster_tests::eventually("the URL in the log", || async { node.log().contains(&url).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_changes_live_with_problems_first() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    browser.open(&format!("http://{}/", node.api)).await;
    until_shown(&browser, "summary", "No apps yet").await;
    browser.screenshot("dashboard-empty").await;

    node.apply(&format!("{}---\n{}---\n{}", store::notes(), queue::QUEUE, app("crash", ""))).expect(0);
    until_shown(&browser, "summary", "All apps are healthy").await;
    until_shown(&browser, "nodes", "notes/web").await;
    until_shown(&browser, "events", "RolloutDone notes").await;
    until_shown(&browser, "stores", "notes: 0 keys").await;
    node.shoal(&["queue", "publish", "shop/orders", "one"]).expect(0);
    until_shown(&browser, "queues", "orders: 1 message").await;
    let link = format!("http://notes.localhost:{}/", node.http.rsplit_once(':').unwrap().1);
    browser.wait_for(&format!("document.querySelector('#routes a[href=\"{link}\"]') !== null")).await;
    crash(&node).await;
    until_shown(&browser, "logs", "thread '<unnamed>'").await;

    let pending = app("crash", "placement: {nodeSelector: {disk: ssd}}").replace("name: crash", "name: reports");
    node.apply(&pending.replace("crash.localhost", "reports.localhost").replace("perNode: true", "replicas: 1")).expect(5);
    until_shown(&browser, "apps", "waits for a node with the labels disk=ssd").await;
    let names = browser.run(APP_NAMES).await;
    assert_eq!(names[2], "notes", "a healthy app is behind `reports`: {names}");

    check_layout(&browser, "dashboard").await;
    let background = "return getComputedStyle(document.body).backgroundColor";
    let light = browser.run(background).await;
    browser.set_dark(true).await;
    assert_ne!(browser.run(background).await, light);
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_the_progress_of_jobs() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    let spec = format!("{{source: {:?}, completions: 4, retries: 0, suspend: true}}", guest("task"));
    node.apply(&format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: resize}}\nspec: {spec}\n")).expect(0);
    browser.open(&format!("http://{}/", node.api)).await;
    until_shown(&browser, "jobs", "suspended").await;
    node.shoal(&["job", "run", "resize", "--", "fail-index", "3"]).expect(8);
    until_shown(&browser, "jobs", "3 of 4 tasks").await;
    until_shown(&browser, "summary", "1 job has failed").await;
    click(&browser, "#jobs a").await;
    until_shown(&browser, "summary", "resizefailed").await;
    until_shown(&browser, "jobs", "3 of 4 tasks").await;
    browser.press(ESCAPE).await;
    node.shoal(&["job", "run", "resize", "--detach", "--", "sleep", "600000"]).expect(0);
    until_shown(&browser, "jobs", "0 of 4 tasks, 1 running").await;
    until_shown(&browser, "nodes", "resize/task").await;
    check_layout(&browser, "dashboard-jobs").await;
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn works_by_keyboard_and_keeps_the_focus() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", app("hello", ""), app("crash", ""))).expect(0);
    browser.open(&format!("http://{}/", node.api)).await;
    until_shown(&browser, "routes", "crash.localhost").await;

    tab_to(&browser, "[data-app=hello]").await;
    node.shoal(&["delete", "app", "crash", "--yes"]).expect(0);
    browser.wait_for("!apps.textContent.includes('crash')").await;
    assert_eq!(browser.run("return document.activeElement.dataset.app").await, "hello");

    browser.press(ENTER).await;
    browser.wait_for("document.activeElement.matches('#summary h2') && !/crash/.test(events.textContent)").await;
    tab_to(&browser, "#access").await;
    browser.press(" ").await;
    raw::get(&node.http, "hello.localhost", "/typed").await.unwrap();
    until_shown(&browser, "logs", "200 GET hello.localhost/typed").await;
    browser.press(ESCAPE).await;
    until_shown(&browser, "events", "AppDeleted crash").await;
    tab_to(&browser, "#filter").await;
    browser.press("x").await;
    until_shown(&browser, "apps", "No app matches").await;
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_user_logs_in_with_a_token() {
    const NAME: &str = "<img src=x>";
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--api", "0.0.0.0:0"]).await;
    let run_locally = |args: &[&str]| {
        let output = node.command(args).env_remove("SHOAL_SERVER").arg("--data-dir").arg(node.data()).output().unwrap();
        CommandOutput::from(output).expect(0).out
    };
    let apps = format!("{}---\n{}", app("hello", ""), app("crash", "").replace("name: crash", "name: crash, namespace: team"));
    run_locally(&["apply", "-f", node.write("apps.yaml", &apps).to_str().unwrap()]);
    let created = run_locally(&["token", "create", NAME, "--role", "viewer", "-n", "team", "-o", "json"]);
    let created: Value = serde_json::from_str(&created).unwrap();
    let token = created["token"].as_str().unwrap();
    let url = format!("https://{}/", node.api.replace("0.0.0.0", "127.0.0.1"));

    browser.open(&url).await;
    until_shown(&browser, "login", "Token").await;
    browser.screenshot("dashboard-login").await;
    browser.press(&format!("{token}{ENTER}")).await;
    until_shown(&browser, "user", &format!("{NAME}, viewer in team")).await;
    assert_eq!(browser.run(APP_NAMES).await, json!(["team/crash"]));
    let traces = browser.run("return [location.href, localStorage.length, document.cookie, document.images.length]").await;
    assert_eq!(traces, json!([url, 0, "", 0]));

    browser.open(&url).await;
    until_shown(&browser, "logs", "Select an app").await;
    tab_to(&browser, "[data-app]").await;
    browser.press(ENTER).await;
    crash(&node).await;
    until_shown(&browser, "logs", "asked to crash").await;
    until_chart(&browser, "Errors", "1").await;
    assert_eq!(browser.console_errors().await, [""; 0]);

    click(&browser, "#pause").await;
    tab_to(&browser, "#logout").await;
    browser.press(ENTER).await;
    let left = "return [sessionStorage.length, /crash/.test(cluster.textContent), pause.checked]";
    assert_eq!(browser.run(left).await, json!([0, false, false]));
    // A name alone is in the namespace of the token.
    browser.run("history.replaceState(null, '', '?app=crash')").await;
    browser.press(&format!("wrong{ENTER}")).await;
    until_shown(&browser, "refusal", "E0423").await;
    browser.press(&format!("{token}{ENTER}")).await;
    until_shown(&browser, "summary", "team/crash").await;
    run_locally(&["token", "revoke", token.split('_').nth(1).unwrap()]);
    until_shown(&browser, "refusal", "E0423").await;
    assert_eq!(browser.run("return sessionStorage.length").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_an_outage_and_recovers() {
    let Some(browser) = Browser::start().await else { return };
    let api = free_address();
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--api", &api]).await;
    node.apply(&app("crash", "")).expect(0);
    browser.open(&format!("http://{api}/")).await;
    until_shown(&browser, "connection", "Live").await;

    let directory = node.cut_power();
    until_shown(&browser, "alert", "The server does not answer").await;
    until_shown(&browser, "apps", "crash").await;
    browser.screenshot("dashboard-offline").await;
    click(&browser, "[data-app]").await;
    assert_eq!(browser.run("return [location.search, apps.checkVisibility()]").await, json!(["", true]));

    let node = Node::start_in(directory, &["--api", &api]).await;
    until_shown(&browser, "connection", "Live").await;
    until_shown(&browser, "apps", "1 of 1 ready").await;
    crash(&node).await;
    until_shown(&browser, "logs", "asked to crash").await;
    let errors = browser.console_errors().await;
    assert!(errors.iter().all(|error| error.contains("Failed to load resource")), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_a_missing_leader() {
    let Some(browser) = Browser::start().await else { return };
    let mut cluster = Cluster::start(3, 0).await;
    browser.open(&format!("http://{}/", cluster.nodes[0].api)).await;
    until_shown(&browser, "summary", "3 of 3").await;
    let leader = "document.querySelector('#summary li:last-child b').textContent";
    browser.wait_for(&format!("[...nodes.children].some(node => node.textContent.startsWith({leader} + 'leader'))")).await;
    cluster.nodes.truncate(1);
    until_shown(&browser, "alert", "This server has no leader").await;
    until_shown(&browser, "summary", "noneleader").await;
    browser.screenshot("dashboard-no-leader").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn charts_have_the_earlier_traffic_of_all_nodes_and_a_failing_component_is_not_green() {
    let Some(browser) = Browser::start().await else { return };
    let mut cluster = Cluster::start(1, 1).await;
    cluster.nodes[0].apply(&format!("{}---\n{}", app("crash", ""), app("hello", ""))).expect(0);
    // With an answer among them, the workers do not report the component as failing.
    for node in &cluster.nodes {
        for _ in 0..10 {
            assert_eq!(raw::get(&node.http, "crash.localhost", "/?how=well").await.unwrap().status, 200);
            crash(node).await;
        }
    }
    browser.open(&format!("http://{}/?app=crash", cluster.nodes[0].api)).await;
    until_chart(&browser, "Requests", "40").await;
    until_chart(&browser, "Errors", "20").await;
    until_chart(&browser, "Latency", "[0-9.]+ m?s").await;
    until_shown(&browser, "summary", "20 of 40 requests through").await;
    let green = "return document.querySelectorAll('#summary .good, #traffic .good, [data-key=crash] .good, .dots .good').length";
    assert_eq!(browser.run(green).await, 0);
    check_layout(&browser, "dashboard-failing").await;

    browser.press(ESCAPE).await;
    until_shown(&browser, "summary", "1 app needs attention").await;
    assert_eq!(browser.run(green).await, 2, "the instances of hello");
    click(&browser, "[data-app=hello]").await;
    until_shown(&browser, "traffic", "No requests in the last 15 minutes").await;
    cluster.nodes.truncate(1);
    until_shown(&browser, "traffic-note", "Excludes the requests of").await;
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_a_canary_and_a_rollback_that_is_no_outage() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    let manifest = |fields| app("hello", fields).replace("spec: {", "spec: {rollout: {steps: [{weight: 25}]}, ");
    let release = |text: &str| {
        node.shoal(&["apply", "--detach", "--accept-permissions", "-f", node.write("release.yaml", text).to_str().unwrap()]).expect(0)
    };
    node.apply(&manifest("")).expect(0);
    let load = Load::paced(&node.http, "hello.localhost", 2, Duration::from_millis(10));
    browser.open(&format!("http://{}/?app=hello", node.api)).await;

    release(&manifest("env: {NOTE: '<img src=x>'}"));
    for text in ["Canary", "step 1 of 1", "r2: 25%", "shoal rollout promote hello", "Preview r2"] {
        until_shown(&browser, "release", text).await;
    }
    browser.wait_for("[...release.querySelectorAll('td')].filter(cell => cell.textContent.startsWith('0 of')).length === 2").await;
    until_shown(&browser, "revisions", "<img src=x>").await;
    until_chart(&browser, "Requests", "[0-9,]+").await;
    check_layout(&browser, "dashboard-canary").await;

    let broken = manifest("").replace(guest("hello").to_str().unwrap(), guest("crash").to_str().unwrap());
    let added =
        format!("components: {{added: {{source: {}, routes: [{{host: hello.localhost, path: /added}}]}}, ", guest("hello").display());
    release(&broken.replace("components: {", &added));
    for text in ["Rolled back", "web of r3 answered GET /", "shoal why --request"] {
        until_shown(&browser, "release", text).await;
    }
    until_shown(&browser, "revisions", "Rolled back").await;
    until_shown(&browser, "traffic", "1 of 1 readyReady").await;
    assert_eq!(browser.run("return /added/.test(traffic.textContent + routes.textContent)").await, false, "only r3 has this component");
    let red = "return [document.querySelectorAll('#summary .bad, #apps .bad').length, document.images.length]";
    assert_eq!(browser.run(red).await, json!([0, 0]));
    assert_eq!(browser.run("return release.querySelectorAll('td.bad:last-child').length").await, 1);
    check_layout(&browser, "dashboard-rollback").await;
    browser.press(ESCAPE).await;
    until_shown(&browser, "summary", "1 release was rolled back").await;
    assert_eq!(browser.run(red).await, json!([0, 0]));
    load.finish().await;
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn app_has_a_url_with_its_own_storage_and_dead_letters() {
    const BODY: &str = "<img/src=x> 0 500";
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    let unused = store::STORE.replace("name: data", "name: unused");
    node.apply(&format!("{}---\n{unused}---\n{}", queue::orders("{replicas: 1}", "retries: 0"), app("hello", ""))).expect(0);
    node.shoal(&["queue", "publish", "shop/orders", BODY]).expect(0);
    let url = format!("http://{}/", node.api);
    browser.open(&url).await;
    until_shown(&browser, "stores", "unused").await;
    click(&browser, "[data-app=hello]").await;
    browser.wait_for("revisions.checkVisibility() && !stores.checkVisibility() && !queues.checkVisibility()").await;
    browser.run("history.back()").await;
    click(&browser, "[data-app=orders]").await;
    assert_eq!(browser.run("return location.href").await, format!("{url}?app=orders"));

    browser.open(&format!("{url}?app=orders")).await;
    until_shown(&browser, "stores", "data").await;
    assert_eq!(browser.run("return /unused|hello/.test(cluster.innerText)").await, false);
    click(&browser, "[data-peek$='dead/messages']").await;
    until_shown(&browser, "queues", BODY).await;
    until_shown(&browser, "queues", "orders/consumer failed after 1 attempt").await;
    assert_eq!(browser.run("return document.images.length").await, 0);
    check_layout(&browser, "dashboard-dead-letter").await;
    browser.run("history.back()").await;
    until_shown(&browser, "apps", "hello").await;
    assert_eq!(browser.console_errors().await, [""; 0]);

    browser.open(&format!("{url}?app=gone")).await;
    until_shown(&browser, "summary", "E0402").await;
    browser.open(&format!("{url}?app=../<img src=x>")).await;
    until_shown(&browser, "summary", "this is not the name of an app").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_the_usage_and_the_holder_of_volumes() {
    const NAME: &str = "<img src=x>";
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    let unused = volume::volume("").replace("name: files", "name: unused");
    node.apply(&format!("{}---\n{unused}---\n{}", volume::volume("maxBytes: 2Mi"), volume::app(""))).expect(0);
    browser.open(&format!("http://{}/", node.api)).await;
    for text in ["ready", "of 2 MiB", "Held by files/web.1 on ", "No holder"] {
        until_shown(&browser, "volumes", text).await;
    }
    check_layout(&browser, "dashboard-volumes").await;
    click(&browser, "[data-app=files]").await;
    browser.wait_for("volumes.checkVisibility() && !/unused/.test(volumes.textContent)").await;

    let client = api::client::Client::with_servers(vec![node.api.parse().unwrap()]).with_name(NAME);
    volume::while_borrowed(&client, "files", until_shown(&browser, "volumes", &format!("Held by a transfer by {NAME}"))).await;
    assert_eq!(browser.run("return document.images.length").await, 0);
    assert_eq!(browser.console_errors().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_one_tap_away_on_a_phone() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", queue::orders("{replicas: 1}", ""), app("crash", ""))).expect(0);
    node.shoal(&["queue", "publish", "shop/orders", "\u{1b}[31mred\u{1b}[0m"]).expect(0);
    browser.resize(360, 640).await;
    let on_screen = |element: &str| {
        format!(
            "(element => {{ const box = element.getBoundingClientRect(); return document.elementFromPoint(box.x + 9, box.y + 9) === element; }})({element})"
        )
    };
    for page in ["", "?app=orders"] {
        browser.open(&format!("http://{}/{page}", node.api)).await;
        until_shown(&browser, "sections", "Queues").await;
        until_shown(&browser, "logs", " red: attempt 1").await;
        browser.wait_for(&on_screen("sections.lastChild")).await;
        click(&browser, "[href='#logs-section']").await;
        browser.wait_for(&on_screen("document.getElementById('logs-title')")).await;
        browser.wait_for(&on_screen("sections.firstChild")).await;
    }
    browser.screenshot("dashboard-phone-logs").await;
    assert_eq!(browser.console_errors().await, [""; 0]);
}
