//! `shoal profile` names the functions of a running component, in their true proportions.

use std::{process::Stdio, time::Instant};

use cluster_tests::{DEADLINE, guest, node::Node, raw};

/// A share of 75 % then has a standard deviation of 3 points.
const SAMPLES_MIN: u64 = 200;

/// The component `web` of `app` splits the time of `/short` and of `/long` 3:1 between `functions`.
pub async fn check_shares(node: &Node, app: &str, functions: [&str; 2]) {
    for path in ["/short", "/long"] {
        let (start, mut samples) = (Instant::now(), [0, 0]);
        while samples[0] + samples[1] < SAMPLES_MIN {
            let (table, folded) = profile_under_load(node, app, path).await;
            assert!(start.elapsed() < DEADLINE * 2, "{path}: only {samples:?}\n{table}");
            for (stack, count) in folded.lines().map(|line| line.rsplit_once(' ').unwrap()) {
                if let Some(index) = functions.iter().position(|function| stack.ends_with(&format!(";{function}"))) {
                    samples[index] += count.parse::<u64>().unwrap();
                }
            }
        }
        let percent = 100 * samples[0] / (samples[0] + samples[1]);
        println!("{}, {path}: {percent} % of {samples:?}", functions[0]);
        assert!((58..=92).contains(&percent), "{path}: {samples:?}");
    }
    assert!(!node.run(&format!("logs {app}")).out.contains("shoal-stack"));
}

/// The table and the folded stacks. Every request must succeed.
pub async fn profile_under_load(node: &Node, app: &str, path: &str) -> (String, String) {
    let file = node.write("profile.folded", "");
    let mut command = node.command(&["profile", &format!("{app}/web"), "--for", "3s", "--to", file.to_str().unwrap()]);
    let mut profile = command.stdout(Stdio::piped()).spawn().unwrap();
    while profile.try_wait().unwrap().is_none() {
        let answer = raw::get(&node.http, &format!("{app}.localhost"), path).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    (String::from_utf8(profile.wait_with_output().unwrap().stdout).unwrap(), std::fs::read_to_string(file).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_has_the_functions_of_short_and_of_long_requests() {
    let node = Node::start().await;
    let web =
        format!("{{source: {}, routes: [{{host: busy.localhost}}], resources: {{cpuTime: 1m, timeout: 2m}}}}", guest("busy").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: busy}}, spec: {{components: {{web: {web}}}}}}}"))
        .expect(0);
    assert!(node.run("profile busy/web --for 100ms").expect(1).err.contains("no sample found `busy/web` computing"));
    assert!(node.run("profile busy/api").expect(6).err.contains("has no component `api`"));
    check_shares(&node, "busy", ["busy::three_parts", "busy::one_part"]).await;
}
