//! Hollow nodes: the counts of placements after losses, the tables that nodes keep from changes, and a real worker among many.

use std::sync::atomic::Ordering::Relaxed;

use api::pace::NORMAL_PACE_WORKERS_MAX;
use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually,
    hollow::{
        HollowNodes,
        apps::{self, App, POOL_LABEL, Wanted},
    },
    node::Node,
    raw,
};

struct Fixture {
    hollow: HollowNodes,
    cluster: Cluster,
    wanted: Wanted,
}

impl Fixture {
    /// Deploys apps that are never moved, so that every later placement is a replacement.
    async fn deploy(&mut self, names: impl IntoIterator<Item = String>, replicas: u32) {
        let apps: Vec<App> = names.into_iter().map(|name| App { rebalance: false, ..App::hollow(name, replicas) }).collect();
        eventually("an accepted apply", || async { apps::apply(&self.cluster.nodes[0], &apps, &["--detach"]).await.ok() }).await;
        self.wanted.add(&apps);
        self.until_settled().await;
    }

    async fn until_settled(&self) {
        let Self { hollow, wanted, .. } = self;
        let is_settled = || hollow.missing(wanted) == 0 && hollow.held() == wanted.instances() && hollow.following(None) == hollow.living();
        eventually("every instance ready, and no other", || async { is_settled().then_some(()) }).await;
        eventually("tables that equal those of new streams", || async { hollow.compare_tables().await.ok() }).await;
    }

    fn placements(&self) -> u64 {
        self.hollow.counters().last_placement.load(Relaxed)
    }

    /// Nodes of a stalled machine look dead, and servers rightly replace their instances.
    fn check_placements(&self, since: u64, most: u64) {
        let (made, late) = (self.placements() - since, self.hollow.counters().late_heartbeats.load(Relaxed));
        eprintln!("{made} placements, {late} late heartbeats");
        assert!(made <= most || late > 0, "{made} placements in place of {most} at most, though no heartbeat was late");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lost_instances_are_placed_again() {
    let cluster = Cluster::start_with(3, &["--no-worker"]).await;
    let mut hollow = HollowNodes::new(&cluster, 6).with_ingress(12);
    tokio::time::timeout(DEADLINE, hollow.join(30)).await.expect("all nodes join");
    eventually("nodes that follow a server", || async { (hollow.following(None) == 30).then_some(()) }).await;
    let mut fixture = Fixture { hollow, cluster, wanted: Wanted::default() };
    fixture.deploy((0..20).map(|number| format!("app-{number}")), 6).await;

    // One by one: a node that is dead but not yet missed gets replacements too.
    let (before, mut lost) = (fixture.placements(), 0);
    for _ in 0..3 {
        lost += fixture.hollow.kill(1) as u64;
        fixture.until_settled().await;
    }
    fixture.check_placements(before, lost + lost / 10);

    let before = fixture.placements();
    let leader = fixture.cluster.leader().await;
    drop(fixture.cluster.nodes.remove(leader).cut_power());
    // Its one placement shows that a new leader has planned.
    fixture.deploy(["marker".to_owned()], 1).await;
    fixture.check_placements(before, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_worker_deploys_and_rolls_out_at_the_slow_pace() {
    let cluster = Cluster::start_with(1, &["--no-worker"]).await;
    let hollow = HollowNodes::new(&cluster, 0);
    // They only make the cluster large, and a node that speaks four times a second is costly until it is.
    hollow.join_and_leave(NORMAL_PACE_WORKERS_MAX).await;
    let (token, label) = (cluster.token("worker"), format!("{POOL_LABEL}=real"));
    let flags = ["--name", "real", "--join", &cluster.peer, "--token-file", token.to_str().expect("text"), "--label", &label];
    let worker = Node::start_worker_in(tempfile::tempdir().expect("a temporary directory"), &flags).await;
    for revision in [1, 2] {
        let app = App { pool: "real", revision, ..App::hollow("shop".to_owned(), 2) };
        eventually("a rollout", || async { apps::apply(&cluster.nodes[0], std::slice::from_ref(&app), &["--no-gate"]).await.ok() }).await;
        assert_eq!(raw::get(&worker.http, "shop.localhost", "/").await.expect("the gateway answers").status, 200);
    }
}
