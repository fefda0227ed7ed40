//! Python packages with native code. These tests build missing packages, so only `cargo xtask test --native-packages` runs them.

use std::fs;

use crate::guests::{
    parity::{self, shoal},
    python::{PARITY, has_tools, preloading, the_same_sources_answer_alike},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn fastapi_and_cryptography_answer_as_on_cpython() {
    if !has_tools() {
        return;
    }
    let (project, _turn) = parity::copy_of(PARITY);
    let requirements = ["requirements.txt", "native/requirements.txt"].map(|name| fs::read_to_string(project.join(name)).unwrap());
    fs::write(project.join("requirements.txt"), requirements.concat()).unwrap();
    let node = parity::node_with_code("python").await;
    the_same_sources_answer_alike(&node, &project, &["fastapi"]).await;
    preloading::check(&node, &requirements[1]).await;
    parity::keep_code(&node, "python");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds native packages"]
async fn a_component_has_only_the_native_packages_of_its_project_in_the_pinned_versions() {
    if !has_tools() {
        return;
    }
    let (project, _turn) = parity::copy_of(PARITY);
    let node = parity::node_with_code("python").await;
    let versions = fs::read_to_string(project.join("native/versions.txt")).unwrap();
    for (index, pins) in versions.lines().filter(|line| !line.starts_with('#')).enumerate() {
        fs::write(project.join("requirements.txt"), format!("pyjwt\n{}", pins.replace(' ', "\n"))).unwrap();
        shoal(&project, "componentize native/versions.py").expect(0);
        let spec = format!("{{source: {}, suspend: true, retries: 0, resources: {{cpuTime: 2m}}}}", project.join("app.wasm").display());
        node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: pins-{index}}}, spec: {spec}}}")).expect(0);
        let ran = node.run(&format!("job run pins-{index} -- {pins}")).expect(0);
        assert!(pins.split(' ').all(|pin| ran.out.contains(&format!("{pin} works"))), "{ran:?}");
        parity::keep_code(&node, "python");
    }
}
