//! The dashboard in a real browser. A test is skipped aloud where Chromium is not installed. `SHOAL_SCREENSHOTS=DIR` saves pictures.

use cluster_tests::{
    browser::{Browser, ENTER, ESCAPE, TAB},
    cluster::Cluster,
    free_address,
    node::{CommandOutput, Node},
    raw,
    store::{self, app},
};
use serde_json::{Value, json};

const APP_NAMES: &str = "return [...document.querySelectorAll('[data-app]')].map(button => button.textContent)";

/// Waits until the element `id` is visible and contains `text`.
async fn until_shown(browser: &Browser, id: &str, text: &str) {
    let element = format!("document.getElementById('{id}')");
    browser.wait_for(&format!("{element}.checkVisibility() && {element}.textContent.includes({})", json!(text))).await;
}

/// Presses Tab until the element of `selector` has the focus.
async fn tab_to(browser: &Browser, selector: &str) {
    for _ in 0..20 {
        browser.press(TAB).await;
        if browser.run(&format!("return document.activeElement.matches('{selector}')")).await == true {
            return;
        }
    }
    panic!("the keyboard does not reach {selector}");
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

    node.apply(&format!("{}---\n{}---\n{}", store::notes(), cluster_tests::queue::QUEUE, app("crash", ""))).expect(0);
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

    browser.resize(1280, 1100).await;
    browser.screenshot("dashboard").await;
    let background = "return getComputedStyle(document.body).backgroundColor";
    let light = browser.run(background).await;
    browser.set_dark(true).await;
    assert_ne!(browser.run(background).await, light);
    browser.screenshot("dashboard-dark").await;
    browser.resize(360, 1600).await;
    assert_eq!(browser.run("const page = document.documentElement; return page.scrollWidth - page.clientWidth").await, 0);
    browser.screenshot("dashboard-narrow").await;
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
    browser.press(ENTER).await;
    browser.wait_for("!/crash/.test(routes.textContent + events.textContent)").await;
    node.shoal(&["delete", "app", "crash", "--yes"]).expect(0);
    browser.wait_for("!apps.textContent.includes('crash')").await;
    assert_eq!(browser.run("return document.activeElement.dataset.app").await, "hello");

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
    assert_eq!(browser.console_errors().await, [""; 0]);

    tab_to(&browser, "#logout").await;
    browser.press(ENTER).await;
    assert_eq!(browser.run("return [sessionStorage.length, /crash/.test(cluster.textContent)]").await, json!([0, false]));
    browser.press(&format!("wrong{ENTER}")).await;
    until_shown(&browser, "refusal", "E0423").await;
    browser.press(&format!("{token}{ENTER}")).await;
    until_shown(&browser, "apps", "team/crash").await;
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
    cluster.nodes.truncate(1);
    until_shown(&browser, "alert", "This server has no leader").await;
    browser.screenshot("dashboard-no-leader").await;
}
