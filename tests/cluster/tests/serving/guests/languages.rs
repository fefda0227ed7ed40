//! Components in JavaScript and Python run unmodified with the default limits. Their build tools are optional: the test covers the samples that
//! `cargo xtask guests --languages` has built, and prints the others as skipped.

use std::path::Path;

use cluster_tests::{node::Node, raw};

/// The sample apps and their responses.
const APPS: [(&str, &str); 4] = [
    ("hello-js", "Hello from JavaScript on Shoal! You asked for /x"),
    ("hello-qjs", "Hello from QuickJS on WASI 0.3! You asked for /x"),
    ("hello-py", "Hello from Python on Shoal! You asked for /x"),
    ("hello-py-p3", "Hello from Python on WASI 0.3! You asked for /x"),
];

#[tokio::test(flavor = "multi_thread")]
async fn javascript_and_python_components_run_with_default_limits() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sample-apps");
    let is_built = |name: &str| samples.join(format!("target/languages/{name}.wasm")).is_file();
    let (built, missing): (Vec<_>, Vec<_>) = APPS.into_iter().partition(|(name, _)| is_built(name));
    for (name, _) in missing {
        test_support::skip(format!("{name} is not built; `cargo xtask guests --languages` does that"));
    }
    if built.is_empty() {
        return;
    }
    let node = Node::start().await;
    for (name, body) in built {
        let manifest = samples.join(name).join("app.yaml");
        node.shoal(&["apply", "--prebuilt", "-f", manifest.to_str().expect("the checkout has a usual path")]).expect(0);
        // The first request may start a sandbox; the second reuses it.
        for _ in 0..2 {
            let answer = raw::get(&node.http, &format!("{name}.localhost"), "/x").await.unwrap();
            assert_eq!((answer.status, answer.body.trim_end()), (200, body), "{name}: {answer:?}");
        }
    }
    assert_eq!(node.stop().await, 0);
}
