//! Commands in a repository of manifests: which files they read, what they prune, and which cluster they change.

use std::fs;

use cluster_tests::{
    guest,
    load::Load,
    node::{CommandOutput, Node},
    queue::{self, QUEUE},
};

fn app(metadata: &str, fields: &str) -> String {
    let web = format!("{{source: {}, {fields}}}", guest("lean").display());
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{{metadata}}}\nspec: {{components: {{web: {web}}}}}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_deletes_only_listed_apps_of_a_whole_input() {
    let node = Node::start().await;
    let own =
        |name: &str, fields: &str| app(&format!("labels: {{repo: shop}}, name: {name}"), &format!("scale: {{replicas: 0}}, {fields}"));
    let consumer = own("mail", "triggers: {messages: {from: shop, topic: orders}}");
    node.apply(&[QUEUE, &own("gone", ""), &consumer, &own("far, namespace: team", ""), &app("name: unlabeled", "")].join("---\n"))
        .expect(0);
    node.run("queue publish shop/orders waits").expect(0);
    fs::create_dir_all(node.data().with_file_name("repo").join("team/deep")).expect("directories");
    node.write("repo/top.yaml", &own("top", ""));
    node.write("repo/package.json", "{}");
    node.write("repo/team/package.json", "{}");
    node.write("repo/team/deep/below.YML", &own("below", ""));
    assert!(node.run("apply repo").expect(0).err.contains("repo/team is skipped"));
    node.run("apply -R repo").expect(0);
    let apps = || node.run("get apps -A -o name").expect(0).out.lines().count();

    node.run("diff -R repo").expect(0);
    assert_eq!(node.run("diff -R repo --prune -l repo=shop").expect(2).out, "- app gone would be deleted\n");
    assert!(node.run("apply -R repo --prune -l repo=shop").err.contains("confirm with --yes"));
    assert!(node.run("apply repo --prune -l repo=shop --yes").err.contains("were not read"));
    let broken = node.write("repo/team/broken.yaml", "kind: [");
    node.run("apply -R repo --prune -l repo=shop --yes").expect(1);
    node.write("repo/team/broken.yaml", "---\n");
    assert!(node.run("apply -R repo --prune -l repo=shop --yes").err.contains("it has no document"));
    assert_eq!(apps(), 6);
    fs::remove_file(broken).expect("it is removed");
    fs::create_dir(node.data().with_file_name("repo").join(".deploy")).expect("a directory");
    let hidden = node.write("repo/.deploy/gone.yaml", &own("gone", ""));
    assert!(node.run("apply -R repo --prune -l repo=shop --yes").err.contains("it is hidden"));
    node.run("diff -R -f repo -f repo/.deploy --prune -l repo=shop").expect(0);
    fs::remove_file(hidden).expect("it is removed");
    let pruned = node.run("apply -R repo --prune -l repo=shop --yes").expect(0);
    assert!(pruned.out.contains("app/gone deleted") && pruned.err.contains("app mail is not pruned"), "{pruned:?}");
    assert_eq!(apps(), 5);
    queue::until_messages(&node, "orders", 1).await;

    node.run("scale unlabeled/web=0").expect(0);
    assert!(node.apply(&app("name: unlabeled", "")).expect(0).err.contains("stays scaled to 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_beside_a_dev_node_names_its_cluster_or_is_refused() {
    let (dev, production) = tokio::join!(Node::start(), Node::start());
    std::os::unix::fs::symlink(dev.data(), dev.data().with_file_name(".shoal")).expect("a link");
    let run = |words: &str| {
        CommandOutput::from(dev.command(&words.split(' ').collect::<Vec<_>>()).env_remove("SHOAL_SERVER").output().expect("shoal runs"))
    };
    let login = |node: &Node, name: &str| {
        dev.write("token", node.json("token create me --role admin")["token"].as_str().expect("a token"));
        run(&format!("login http://{} --token-file token --name {name}", node.api)).expect(0);
    };
    let set = "secret set stripe --from-file key=token";
    login(&production, "prod");
    let refused = run(set);
    assert!(refused.code != 0 && refused.err.contains("--data-dir ./.shoal   or   --context prod"), "{refused:?}");
    assert!(run(&format!("{set} --data-dir .shoal")).expect(0).err.starts_with("cluster: unix:.shoal"));
    assert_eq!(run("get secrets -o name").expect(0).out, "");
    assert!(run(&format!("{set} --context prod -q")).expect(0).err.starts_with("cluster: prod ("));
    login(&dev, "same");
    assert!(run(set).expect(0).err.starts_with("cluster: same ("));
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_keeps_all_that_an_open_run_may_call() {
    let node = Node::start().await;
    let link = |to: &str| format!("links: {{http: {{next: {{to: {to}/web}}}}}}");
    let own = |name: &str, fields: &str| app(&format!("labels: {{repo: shop}}, name: {name}"), fields);
    let job = crate::jobs::job("import, labels: {repo: shop}", "task", &format!("suspend: true, {}", link("api")));
    node.apply(&[own("deep", ""), own("api", &link("deep")), own("gone", &link("deep")), job].join("---\n")).expect(0);
    node.run("job run import --detach -- sleep 600000").expect(0);
    node.write("top.yaml", &own("top", ""));
    let pruned = node.run("apply top.yaml --prune -l repo=shop --yes").expect(0);
    for reason in ["import is not pruned: its run 1", "api is not pruned: import links", "deep is not pruned: api links"] {
        assert!(pruned.err.contains(reason), "{pruned:?}");
    }
    assert_eq!(pruned.out.lines().filter(|line| line.contains("deleted")).collect::<Vec<_>>(), ["app/gone deleted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_keeps_what_the_standby_calls() {
    let node = Node::start().await;
    let own = |name: &str, fields: &str| app(&format!("labels: {{repo: shop}}, name: {name}"), fields);
    node.apply(&[own("api", ""), own("top", "links: {http: {next: {to: api/web}}}")].join("---\n")).expect(0);
    node.write("top.yaml", &own("top", "").replacen("components:", "rollout: {watch: 1h}, components:", 1));
    let pruned = node.run("apply top.yaml --prune -l repo=shop --yes").expect(0);
    assert!(pruned.err.contains("api is not pruned: top links"), "{pruned:?}");
    node.run("rollout promote app/top").expect(0);
    node.run("wait app/top --for stable").expect(0);
    assert!(node.run("apply top.yaml --prune -l repo=shop --yes").expect(0).out.contains("app/api deleted"));
    assert!(node.run("rollout undo app/top").err.contains("links to `api/web`, which no longer exists"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_old_revision_uses_stays_until_the_release_has_ended() {
    let node = Node::start().await;
    let store =
        |buckets: &str| format!("apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {{name: data}}\nspec: {{buckets: {{{buckets}}}}}\n---\n");
    let secret = "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: db}\nspec: {data: {old: a, new: b}}\n---\n";
    let uses = "links: {store: {old: {to: data, bucket: old}}}, secrets: {KEY: {secret: db, key: old}}";
    node.apply(&[secret, &store("old: {}, new: {}"), &app("name: top", uses)].concat()).expect(0);
    let next = app("name: top", "").replacen("components:", "rollout: {watch: 1h}, components:", 1);
    assert!(node.apply(&(store("new: {}") + &next)).err.contains("E0417"));
    node.apply(&next).expect(0);
    let removals = ["delete store data --yes", "secret unset db old"];
    for removal in removals {
        assert!(node.run(removal).err.contains("E0417"), "{removal}");
    }
    node.run("rollout promote app/top").expect(0);
    node.run("wait app/top --for stable").expect(0);
    for removal in removals {
        node.run(removal).expect(0);
    }
}

const PRUNE_SHOP: &str = "shop.yaml --prune -l repo=shop";

const TRAPS_AT_START: &str = r#"(component
    (import "wasi:http/types@0.2.0" (instance $types
        (export "incoming-request" (type (sub resource)))
        (export "response-outparam" (type (sub resource)))))
    (alias export $types "incoming-request" (type $request))
    (alias export $types "response-outparam" (type $outparam))
    (core module $module (func $start unreachable) (start $start) (func (export "handle") (param i32 i32)))
    (core instance $instance (instantiate $module))
    (func $handle (param "request" (own $request)) (param "response-out" (own $outparam))
        (canon lift (core func $instance "handle")))
    (instance $handler (export "handle" (func $handle)))
    (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#;

/// An app of the repository with the host `shop.localhost`.
fn shop(name: &str, fields: &str) -> String {
    app(&format!("labels: {{repo: shop}}, name: {name}"), &format!("routes: [{{host: shop.localhost}}], {fields}"))
}

fn prune_to(node: &Node, manifest: &str, flags: &str) -> CommandOutput {
    node.write("shop.yaml", manifest);
    node.run(format!("apply {PRUNE_SHOP} --yes {flags}").trim_end())
}

fn app_names(node: &Node) -> String {
    node.run("get apps -o name").expect(0).out.replace("app/", "").lines().collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_renames_an_app_without_failed_requests() {
    let node = Node::start().await;
    node.apply(&shop("shop", "")).expect(0);
    let load = Load::start(&node.http, "shop.localhost", 2);
    load.answered(20).await;
    node.write("shop.yaml", &shop("store", ""));
    for command in ["plan", "diff"] {
        let planned = node.run(&format!("{command} {PRUNE_SHOP}")).expect(2).out;
        assert!(planned.contains("app shop would be deleted") && planned.contains("store"), "{planned}");
    }
    let refused = node.run("apply shop.yaml --prune -l repo=other --yes").expect(1);
    assert!(refused.err.contains("E0401"), "an app that stays keeps its routes: {refused:?}");
    prune_to(&node, &shop("store", ""), "").expect(0);
    assert_eq!(app_names(&node), "store");
    load.answered(20).await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_app_serves_until_a_failed_rename_is_reverted_or_fixed() {
    let node = Node::start().await;
    node.apply(&shop("shop", "")).expect(0);
    let load = Load::start(&node.http, "shop.localhost", 2);
    prune_to(&node, &shop("store", "placement: {nodeSelector: {disk: ssd}}"), "--detach").expect(0);
    assert!(node.run("delete app store --yes").expect(1).err.contains("to cancel the rename"));
    assert!(node.apply(&shop("store", "env: {A: b}")).expect(1).err.contains("cannot be changed alone"));
    node.apply(&app("name: other", "")).expect(0);
    node.run("delete app other --yes").expect(0);
    assert_eq!(app_names(&node), "shop store");
    fs::write(node.data().with_file_name("traps.wasm"), wat::parse_str(TRAPS_AT_START).expect("valid WAT")).expect("a file");
    let broken = shop("store", "").replace(&guest("lean").display().to_string(), "./traps.wasm");
    for name in ["shop", "store"] {
        assert!(prune_to(&node, &broken, "").expect(1).err.contains("also changes `source`"));
        let failed = prune_to(&node, &broken, "--no-gate");
        assert!(failed.code != 0 && failed.err.contains("shop is not pruned"), "{failed:?}");
        assert_eq!(app_names(&node), "shop store");
        load.answered(20).await;
        prune_to(&node, &shop(name, ""), "").expect(0);
        assert_eq!(app_names(&node), name);
    }
    load.answered(20).await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_warns_of_removed_auth_and_changed_code() {
    let node = Node::start().await;
    node.write("key", "key-of-ada-0123456789-0123456789");
    node.run("secret set keys --type apiKeys --from-file ada=key").expect(0);
    let guarded = |name: &str| shop(name, "").replace("shop.localhost", "shop.localhost, auth: {apiKeys: {secret: keys}}");
    prune_to(&node, &guarded("shop"), "").expect(0);
    let other_code = guarded("store").replace(&guest("lean").display().to_string(), &guest("hello").display().to_string());
    for (manifest, expected) in [(guarded("store"), [false, false]), (shop("store", ""), [true, false]), (other_code, [false, true])] {
        node.write("shop.yaml", &manifest);
        let plan = node.run(&format!("plan {PRUNE_SHOP}")).expect(2);
        let warnings = plan.out + &plan.err;
        assert_eq!(["loses the protection of `auth`", "no rollback"].map(|text| warnings.contains(text)), expected, "{warnings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_with_a_change_is_refused_and_works_in_two_applies() {
    let node = Node::start().await;
    let manifest = |name: &str, value: &str, fields: &str| {
        let config =
            format!("apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {{name: settings}}\nspec: {{data: {{mode: {value}}}}}\n---\n");
        config + &shop(name, &format!("config: {{config: settings}}, {fields}"))
    };
    let refused = |manifest: &str, reason: &str| {
        let error = prune_to(&node, manifest, "").expect(1).err;
        assert!(error.contains(reason) && error.contains("use two applies"), "{error}");
        assert_eq!(app_names(&node), "shop");
    };
    node.apply(&manifest("shop", "a", "")).expect(0);
    refused(&manifest("store", "a", "env: {A: b}"), "also changes `env`");
    refused(&manifest("store", "b", ""), "also changes the Config");
    prune_to(&node, &manifest("shop", "a", "env: {A: b}, placement: {nodeSelector: {disk: ssd}}"), "--detach").expect(0);
    refused(&manifest("store", "a", "env: {A: b}"), "latest revision of shop is not serving");
    node.apply(&manifest("shop", "a", "")).expect(0);
    prune_to(&node, &manifest("store", "a", ""), "").expect(0);
    prune_to(&node, &manifest("store", "b", "env: {A: b}"), "").expect(0);
    node.run("rollout undo app/store").expect(0);
    prune_to(&node, &manifest("market", "c", ""), "--no-gate").expect(0);
    assert_eq!(app_names(&node), "market");
}
