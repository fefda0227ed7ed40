//! Volumes as objects: admission, deletion, transfers and the storage limit. No guest runs here, because the components are scaled to 0.

use api::{
    client::{Client, ClientError},
    v1::ReturnVolumeRequest,
};
use cluster_tests::{
    guest,
    node::{CommandOutput, Node},
    on_both_backends,
    postgres::Backend,
    store,
};
use model::id::ObjectId;
use storage::KeyValue as _;

on_both_backends!(a_volume_is_deleted_only_on_request);

const MOUNT: &str = "volume: {to: notes, paths: {data: /data}}";

fn volume(fields: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Volume\nmetadata: {{name: notes}}\nspec: {{{fields}}}\n")
}

fn app(name: &str, fields: &str) -> String {
    let web = format!("{{source: {}, {fields}}}", guest("hello").display());
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {web}}}}}\n")
}

fn stopped_app(name: &str) -> String {
    app(name, &format!("scale: {{replicas: 0}}, {MOUNT}"))
}

#[track_caller]
fn refused(output: CommandOutput, text: &str) {
    assert!(output.code != 0 && output.err.contains(text), "`{text}` is missing: {output:?}");
}

async fn a_volume_is_deleted_only_on_request(backend: &mut Backend) {
    let node = backend.node().await;
    let provider = backend.0.as_ref().map(|database| database.provider()).unwrap_or_default();
    refused(node.apply(&stopped_app("wiki")), "kind: Volume");
    let applied = node.apply(&[volume(&provider), stopped_app("wiki")].join("---\n")).expect(0);
    assert!(applied.err.contains("volume/notes created"), "{applied:?}");
    let listed = node.until_says("get volumes", "ready").await;
    assert!(listed.out.contains("of 64Mi"), "{listed:?}");
    assert!(node.run("describe volume notes").expect(0).out.contains("Mounted by:  wiki/web"));
    let again = node.apply(&node.run("get volume notes -o yaml").expect(0).out).expect(0);
    assert!(again.out.contains("unchanged"), "{again:?}");
    store::until_metric(&node, "shoal_volume_max_bytes{namespace=\"default\",volume=\"notes\"} 67108864").await;
    node.run("store ls notes/files").expect(6);
    node.apply(store::STORE).expect(0);
    let saved = node.run("snapshot save saved --with-keys --data-dir data").expect(0);
    assert_eq!(saved.err.contains("back up their databases: default/notes"), backend.0.is_some(), "{saved:?}");
    assert_eq!(saved.err.contains("back up their databases: default/data"), backend.0.is_some(), "{saved:?}");

    refused(node.run("delete volume notes --with-data --yes"), "in use by component `wiki/web`");
    node.run("delete app wiki --yes").expect(0);
    refused(node.run("delete volume notes --yes"), "shoal delete volume notes --with-data");
    node.run("delete volume notes --with-data --yes").expect(0);
    node.run("get volume notes").expect(6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_has_one_component_with_one_instance() {
    let node = Node::start().await;
    node.apply(&[volume(""), stopped_app("wiki")].join("---\n")).expect(0);
    refused(node.apply(&stopped_app("blog")), "shoal delete app wiki");
    let labeled = |name| stopped_app(name).replace("metadata: {", "metadata: {labels: {repo: a}, ");
    node.apply(&labeled("wiki")).expect(0);
    node.write("renamed.yaml", &labeled("blog"));
    refused(node.run("apply renamed.yaml --prune -l repo=a --yes"), "cannot move to another app while `wiki` runs");
    refused(node.run("scale wiki/web=2"), "more than one instance");
    refused(node.apply(&app("wiki", &format!("scale: {{perNode: true}}, {MOUNT}"))), "more than one instance");
    let link = "scale: {replicas: 0}, links: {store: {data: {to: notes, bucket: files}}}";
    refused(node.apply(&app("thief", link)), "which does not exist");

    let next = node.write("next.yaml", &stopped_app("wiki").replace("scale:", "env: {V: \"2\"}, scale:"));
    let plan = node.shoal(&["plan", "-f", next.to_str().expect("a temporary path is text")]);
    assert!(format!("{}{}", plan.out, plan.err).contains("pauses while the new revision takes over the volume"), "{plan:?}");
    let job = node.write("job.yaml", &crate::jobs::job("migrate", "task", MOUNT));
    let plan = node.shoal(&["plan", "-f", job.to_str().expect("a temporary path is text")]);
    assert!(format!("{}{}", plan.out, plan.err).contains("wiki/web is stopped while the run has it"), "{plan:?}");

    // An undo keeps the scale, which a revision without the Volume may have raised.
    node.apply(&app("wiki", "scale: {replicas: 2}")).expect(0);
    refused(node.run("rollout undo app/wiki"), "shoal scale wiki/web=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_borrows_a_volume() {
    let node = Node::start().await;
    node.apply(&volume("maxBytes: 2Mi")).expect(0);
    let client = Client::with_servers(vec![node.api.parse().expect("an address")]);
    let id: ObjectId = "notes".parse().expect("a name");
    let code = |error: ClientError| match error {
        ClientError::Refused { error, .. } => error.code,
        other => panic!("{other}"),
    };
    let borrow = async || {
        let mut view = client.borrow_volume(&id).await.expect("it is free");
        while view.grant.is_none() {
            view = client.renew_volume(&id, view.transfer).await.expect("the transfer is open");
        }
        (view.transfer, view.grant.expect("it was waited for"))
    };
    let (transfer, first) = borrow().await;
    assert_eq!((first.max_bytes, first.is_initialized), (2 << 20, false));
    assert_eq!(code(client.borrow_volume(&id).await.expect_err("it is borrowed")), "E0446");
    let other = client
        .clone()
        .with_token(node.json("token create other --role deployer")["token"].as_str().expect("text").parse().expect("a token"));
    assert_eq!(code(other.renew_volume(&id, transfer).await.expect_err("it is not the borrower")), "E0446");
    let request = ReturnVolumeRequest { transfer, initialized: true };
    assert_eq!(code(other.return_volume(&id, &request).await.expect_err("it is not the borrower")), "E0446");
    let error = other.volume_data(id.clone(), Some(transfer)).write(Vec::new()).await.expect_err("it is not the borrower");
    assert!(error.to_string().contains("already borrowed by"), "{error}");
    assert!(node.run("get volumes").expect(0).out.contains("a transfer by"));
    refused(node.apply(&volume("maxBytes: 1Mi")), "cannot shrink the Volume");
    refused(node.run("delete volume notes --with-data --yes"), "while a transfer holds it");
    client.return_volume(&id, &request).await.expect("the transfer is open");
    assert_eq!(code(client.renew_volume(&id, transfer).await.expect_err("it was returned")), "E0444");

    node.apply(&volume("maxBytes: 1Mi")).expect(0);
    let (_, second) = borrow().await;
    assert!(second.number > first.number && second.is_initialized && second.max_bytes == 1 << 20, "{second:?}");
    let audit = node.run("audit").expect(0).out;
    assert!(audit.contains("borrow") && audit.contains("return"), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_limits_the_embedded_storage() {
    let node = Node::start().await;
    let cluster = |limit: &str| {
        format!("apiVersion: shoal.dev/v1\nkind: Cluster\nmetadata: {{name: cluster}}\nspec: {{storage: {{maxBytes: {limit}}}}}\n")
    };
    refused(node.apply(&volume("maxBytes: 512Ki")), "E0106");
    refused(node.apply(&volume("maxBytes: 1025Mi")), "raise `storage.maxBytes` of the Cluster");
    node.apply(&[cluster("1100Mi"), volume("maxBytes: 1025Mi")].join("---\n")).expect(0);
    refused(node.apply(&cluster("1Gi")), "set at least 1025Mi");
    node.apply(&[cluster("64Mi"), volume("")].join("---\n")).expect(0);
    refused(node.apply(store::STORE), "the cluster allows at most 64Mi");
}
