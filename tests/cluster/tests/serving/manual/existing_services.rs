//! The guide to existing services, with gunicorn and under load.

use std::{
    fs,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use cluster_tests::{eventually, free_address, guest, load::Load, node::Node, raw};

use super::{EXISTING_SERVICES, root, terminal::Terminal};

const HOST: &str = "shop.localhost";

/// How the responses begin, by the comment in the guide.
const ANSWERS: [(&str, &str); 2] = [("# answered by gunicorn", "Hello world!"), ("# answered by the component", "Hello from Shoal!")];

#[tokio::test(flavor = "multi_thread")]
async fn a_path_moves_from_gunicorn_to_a_component_and_back() {
    if Command::new("gunicorn").arg("--version").output().is_err() {
        return test_support::skip("gunicorn is missing: apt-get install gunicorn");
    }
    let mut terminal = Terminal::open();
    fs::copy(guest("hello"), terminal.directory.join("api.wasm")).unwrap();
    let node = Node::start().await;
    terminal.node = Some(node.data());
    terminal.port = node.http.rsplit(':').next().unwrap().to_owned();
    let page = fs::read_to_string(root().join(EXISTING_SERVICES)).unwrap().replace("127.0.0.1:8000", &free_address());
    for (name, manifest) in page.split("```").filter_map(|block| block.strip_prefix("yaml\n# ")?.split_once('\n')) {
        fs::write(terminal.directory.join(name), manifest).unwrap();
    }
    let mut lines = page.split("```").filter_map(|block| block.strip_prefix("sh\n")).flat_map(str::lines);
    // The server and the first revision.
    for line in lines.by_ref().take(2) {
        terminal.enter(line).await;
    }

    let load = Load::paced(&node.http, HOST, 2, Duration::from_millis(20));
    let bodies = Arc::new(Mutex::new(Vec::new()));
    let api_client = tokio::spawn(call_api(node.http.clone(), bodies.clone()));
    for line in lines {
        let checked = ANSWERS.iter().find_map(|(comment, body)| Some(format!("{} | grep '{body}'", line.strip_suffix(comment)?)));
        terminal.enter(checked.as_deref().unwrap_or(line)).await;
        if line.ends_with("# half of the requests") {
            bodies.lock().unwrap().clear();
            let has_answered = |start: &str| bodies.lock().unwrap().iter().filter(|body| body.starts_with(start)).count() >= 10;
            let is_split = || ANSWERS.iter().all(|(_, start)| has_answered(start)) || api_client.is_finished();
            eventually("answers of both revisions", || std::future::ready(is_split().then_some(()))).await;
        }
        load.answered(5).await;
    }
    api_client.abort();
    assert!(api_client.await.is_err_and(|ended| ended.is_cancelled()), "a request for /api has failed");
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
    terminal.close().await;
}

async fn call_api(gateway: String, bodies: Arc<Mutex<Vec<String>>>) {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    loop {
        ticks.tick().await;
        let answer = raw::get(&gateway, HOST, "/api/orders").await.unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        bodies.lock().unwrap().push(answer.body);
    }
}
