//! Commands in a repository of manifests: which files they read, what they prune, and which cluster they change.

use std::fs;

use cluster_tests::{
    guest,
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
