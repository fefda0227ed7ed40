//! Data in PostgreSQL against a ledger, while the cluster or the database goes back in time. Only what the database has lost may be missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node},
    postgres::{Postgres, SECRET},
    queue,
    seeded::Seeded,
    store,
};
use tempfile::TempDir;

use crate::restored_copy::copy_of;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Setback {
    Restore,
    Recover,
    OlderDirectory,
    /// A new cluster from the manifests.
    Rebuild,
    Failover,
}

/// Each round adds a bucket, a topic and a second consumer of it, with the number of the round in their names.
struct Ledger {
    postgres: Postgres,
    random: Seeded,
    round: usize,
    keys: BTreeMap<usize, BTreeSet<String>>,
    messages: BTreeMap<usize, Vec<u64>>,
    /// Also those of lost messages.
    given_ids: BTreeSet<(usize, u64)>,
}

async fn start(directory: TempDir) -> Node {
    Node::start_in(directory, &["--name", "one"]).await
}

async fn succeed(node: &Node, words: &str) -> CommandOutput {
    eventually(words, || async { Some(node.run(words)).filter(|output| output.code == 0) }).await
}

impl Ledger {
    /// Unless `is_whole`, the round has only its topic, with one consumer and a retention that would delete all messages.
    fn manifest(&self, is_whole: bool, extra_bucket: &str) -> String {
        let (mut buckets, mut topics, mut consumers) = (vec![format!("{extra_bucket}: {{}}")], Vec::new(), Vec::new());
        for round in 0..=self.round {
            let is_whole = is_whole || round < self.round;
            buckets.extend(is_whole.then(|| format!("b{round}: {{}}")));
            topics.push(format!("t{round}: {{retention: {}}}", if is_whole { "24h" } else { "100ms" }));
            for name in &["first", "second"][..1 + usize::from(is_whole)] {
                consumers.push(format!("{name}{round}: {{triggers: {{messages: {{from: shop, topic: t{round}}}}}}}"));
            }
        }
        let document =
            |kind: &str, spec: String| format!("apiVersion: shoal.dev/v1\nkind: {kind}\nmetadata: {{name: shop}}\nspec: {{{spec}}}\n");
        let (provider, source) = (self.postgres.provider(), guest("orders"));
        let defaults = format!("defaults: {{source: {}, scale: {{replicas: 0}}}}", source.display());
        let store = document("Store", format!("{provider}, buckets: {{{}}}", buckets.join(", ")));
        let queue = document("Queue", format!("{provider}, topics: {{{}}}", topics.join(", ")));
        [SECRET, &store, &queue, &document("App", format!("{defaults}, components: {{{}}}", consumers.join(", ")))].join("---\n")
    }

    async fn apply(&self, node: &Node, is_whole: bool, extra_bucket: &str) -> CommandOutput {
        node.write("all.yaml", &self.manifest(is_whole, extra_bucket));
        succeed(node, "apply all.yaml --accept-permissions").await
    }

    async fn write(&mut self, node: &Node, survives: bool) {
        for round in [self.round, self.random.below(self.round + 1), self.random.below(self.round + 1)] {
            let key = format!("k{}", self.given_ids.len());
            succeed(node, &format!("store set shop/b{round} {key} value")).await;
            let said = succeed(node, &format!("queue publish shop/t{round} {key}")).await.out;
            let id = said.split(' ').find_map(|word| word.parse().ok()).expect("an id");
            assert!(self.given_ids.insert((round, id)), "the id {id} repeats");
            self.keys.entry(round).or_default().extend(survives.then_some(key));
            self.messages.entry(round).or_default().extend(survives.then_some(id));
        }
    }

    async fn check(&self, node: &Node, after: Setback) {
        for (round, keys) in &self.keys {
            let stored = succeed(node, &format!("store ls shop/b{round} -o name")).await.out;
            assert_eq!(stored.lines().map(str::to_owned).collect::<BTreeSet<_>>(), *keys, "{after:?}");
            let held = succeed(node, &format!("queue peek shop/t{round} --limit 100")).await.out;
            assert!(self.messages[round].iter().all(|id| held.contains(&id.to_string())), "{after:?}: {held}");
            let topic = eventually("the topic", || async { queue::topic(node, &format!("t{round}")) }).await;
            assert_eq!([0, 1].map(|consumer| &topic["consumers"][consumer]["lag"]), [&topic["messages"]; 2], "{after:?}: {topic}");
            assert_eq!(topic["totals"]["dropped"], 0, "{after:?}: {topic}");
        }
        assert_eq!(succeed(node, "store unknown -o name").await.out, "", "{after:?}");
    }

    async fn suffer(&mut self, node: Node, setback: Setback) -> Node {
        self.apply(&node, false, "spare").await;
        let (node, past, third) = if setback == Setback::Recover {
            leave_behind(node).await
        } else {
            let (node, past) = save(node, setback).await;
            (node, past, None)
        };
        self.apply(&node, true, "spare").await;
        self.write(&node, true).await;
        if setback == Setback::Failover {
            self.postgres.make_lagging_standby();
            self.write(&node, false).await;
            self.postgres.fail_over().await;
            return node;
        }
        let former = (setback == Setback::Rebuild).then_some(node);
        if let Some(third) = third {
            third.cut_power();
            run_on(&past, Command::new(binary()).args(["recover", "--yes", "one", "--data-dir"]));
        }
        let node = start(past).await;
        if let Some(former) = former {
            let warned = self.apply(&node, true, "spare").await.err;
            assert!(warned.contains("last write") && node.run("store ls shop/b0 -o name").out.is_empty(), "`apply` only warns: {warned}");
            let refused = node.run("store adopt --yes").expect(1).err;
            let cluster = refused.split("--from ").nth(1).and_then(|rest| rest.lines().next()).expect("it names the cluster");
            assert!(succeed(&node, &format!("store adopt --yes --from {cluster}")).await.err.contains("LAST WRITE"));
            former.until_says("store set shop/b0 late value", "E0442").await;
            former.until_says("store set shop/spare late value", "E0442").await;
            return node;
        }
        succeed(&node, "store adopt --yes").await;
        // Passes the indexes of the lost entries. The row of the removed bucket goes only after a whole round of the upkeep.
        self.apply(&node, false, "other").await;
        let spares = "SELECT count(*) FROM shoal.parts WHERE name LIKE '%spare`' AND owner IN (SELECT owner FROM shoal.parts WHERE name LIKE '%other`')";
        assert_eq!(succeed(&node, "store ls shop/other -o name").await.out, "");
        eventually("the upkeep", || async { (self.postgres.sql(spares) == "0").then_some(()) }).await;
        let unknown = succeed(&node, "store unknown").await.out;
        assert!(
            ["bucket `shop/b", "backlog of `shop/second", "retention of"].iter().all(|kept| unknown.contains(kept)),
            "{setback:?}: {unknown}"
        );
        self.apply(&node, true, "spare").await;
        succeed(&node, "store adopt --yes").await;
        node
    }
}

/// Returns the node, and the directory that the cluster goes back to.
async fn save(node: Node, setback: Setback) -> (Node, TempDir) {
    let past = if setback == Setback::Restore { copy_of(&node, &[]).0 } else { tempfile::tempdir().expect("a directory") };
    if setback != Setback::OlderDirectory {
        return (node, past);
    }
    let directory = node.cut_power();
    run_on(&past, Command::new("cp").arg("-a").arg(directory.path().join("data")));
    (start(directory).await, past)
}

/// Two more servers go on without `node`. Returns one, the directory of `node`, and the other.
async fn leave_behind(node: Node) -> (Node, TempDir, Option<Node>) {
    let mut cluster = Cluster::from_nodes(vec![node]);
    std::fs::write(cluster.token("server"), cluster.nodes[0].run("join-token create server").expect(0).out).expect("a token");
    for name in ["two", "three"] {
        cluster.join_server(name).await;
    }
    cluster.until_members(3, 3).await;
    // The votes of the storage group follow later. A Store on the servers shows them.
    cluster.nodes[0].apply("apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: data}\nspec: {buckets: {votes: {}}}\n").expect(0);
    store::until_voters(&cluster, 3).await;
    succeed(&cluster.nodes[0], "store set data/votes given 3").await;
    let past = cluster.nodes.remove(0).cut_power();
    (cluster.nodes.remove(0), past, cluster.nodes.pop())
}

/// The data directory is the last argument.
fn run_on(directory: &TempDir, command: &mut Command) {
    CommandOutput::from(command.arg(directory.path().join("data")).output().expect("it runs")).expect(0);
}

async fn ledger() -> Option<(Ledger, Node)> {
    let (keys, messages, given_ids) = Default::default();
    let ledger = Ledger { postgres: Postgres::start().await?, random: Seeded::from_env(), round: 0, keys, messages, given_ids };
    Some((ledger, start(tempfile::tempdir().expect("a directory")).await))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_setback_loses_what_the_database_has() {
    let Some((mut ledger, mut node)) = ledger().await else { return };
    let mut setbacks = vec![Setback::Restore, Setback::Recover, Setback::OlderDirectory, Setback::Rebuild, Setback::Failover];
    while !setbacks.is_empty() {
        let setback = setbacks.swap_remove(ledger.random.below(setbacks.len()));
        node = ledger.suffer(node, setback).await;
        ledger.write(&node, true).await;
        ledger.check(&node, setback).await;
        ledger.round += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_data_is_reported_and_goes_by_a_command() {
    let Some((mut ledger, node)) = ledger().await else { return };
    ledger.apply(&node, false, "spare").await;
    let (node, past) = save(node, Setback::OlderDirectory).await;
    ledger.apply(&node, true, "spare").await;
    ledger.write(&node, true).await;
    drop(node);
    let node = start(past).await;
    node.until_says("get events", "UnknownData").await;
    node.until_says("store ls", "nothing declares the bucket `shop/b0` (3 keys").await;
    // A release that takes the backlog up and is aborted gives it back, also under another leader.
    let held = ledger.manifest(true, "spare").replace("replicas: 0}", "replicas: 1}, placement: {nodeSelector: {zone: none}}");
    node.write("held.yaml", held.rsplit("---\n").next().expect("the App"));
    node.run("apply held.yaml --accept-permissions --detach").expect(0);
    assert!(!succeed(&node, "store unknown").await.out.contains("backlog"));
    let node = start(node.cut_power()).await;
    succeed(&node, "rollout abort shop").await;
    node.until_says("store unknown", "backlog of `shop/second0").await;
    let ids = succeed(&node, "store unknown -o name").await.out;
    assert_ne!(node.run(&format!("store discard {ids}")).code, 0, "it asks first");
    let rows = "SELECT (SELECT count(*) FROM shoal.entries) + (SELECT count(*) FROM shoal.pending)";
    assert_eq!(ledger.postgres.sql(rows), "9");
    node.run(&format!("store discard --yes {ids}")).expect(0);
    eventually("the rows to be gone", || async { (ledger.postgres.sql(rows) == "0").then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_directory_does_not_repeat_a_deletion_on_a_newer_backlog() {
    tokio::join!(go_back_to_a_waiting_deletion(true), go_back_to_a_waiting_deletion(false));
}

/// Unless it `was_carried_out`, the app returned before the database did.
async fn go_back_to_a_waiting_deletion(was_carried_out: bool) {
    let Some((mut ledger, node)) = ledger().await else { return };
    ledger.apply(&node, true, "spare").await;
    let configured = "SELECT topic::json -> 'declared_at' ->> 'consumers' FROM shoal.parts WHERE topic IS NOT NULL";
    let before = ledger.postgres.sql(configured);
    ledger.postgres.crash();
    succeed(&node, "delete app shop --yes").await;
    let (node, past) = save(node, Setback::OlderDirectory).await;
    if !was_carried_out {
        node.write("app.yaml", ledger.manifest(true, "spare").rsplit("---\n").next().expect("the App"));
        succeed(&node, "apply app.yaml --accept-permissions --detach").await;
    }
    ledger.postgres.run().await;
    eventually("the upkeep", || async { (ledger.postgres.sql(configured) != before).then_some(()) }).await;
    ledger.apply(&node, true, "spare").await;
    ledger.write(&node, true).await;
    drop(node);
    let node = start(past).await;
    node.until_says("store unknown", "backlog of `shop/second0").await;
    assert_eq!(ledger.postgres.sql("SELECT count(*) FROM shoal.pending"), "6");
}
