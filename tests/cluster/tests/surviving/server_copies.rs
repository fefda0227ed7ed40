//! A copy of a server's data directory never costs an acknowledged write, whether it starts instead of the original or beside it.

use std::{fs, path::Path, process::Command};

use cluster_tests::{cluster::Cluster, eventually, node::Node, store};
use tempfile::TempDir;

use crate::disaster_recovery::{run_offline, run_refused};

const OUTDATED: &str = "is older than what it had acknowledged";

/// A stopped server.
struct Stopped {
    directory: TempDir,
    name: String,
    peer: String,
}

impl Stopped {
    fn of(node: Node) -> Self {
        let [name, peer] = ["node", "peer"].map(|key| node.ready()[key].as_str().unwrap().to_owned());
        Self { directory: node.cut_power(), name, peer }
    }

    fn copy(&self) -> Self {
        let directory = tempfile::tempdir().unwrap();
        assert!(Command::new("cp").arg("-a").arg(self.directory.path().join("data")).arg(directory.path()).status().unwrap().success());
        Self { directory, name: self.name.clone(), peer: self.peer.clone() }
    }

    /// Takes the storage log of `older`.
    fn restore_storage(&self, older: &Self) {
        let storage = |server: &Self| server.directory.path().join("data/control/storage");
        fs::remove_dir_all(storage(self)).unwrap();
        fs::rename(storage(older), storage(self)).unwrap();
    }

    /// Afterwards the storage log cannot be opened, while the control plane works.
    fn damage_storage(&self) {
        let log = fs::read_dir(self.directory.path().join("data/control/storage")).unwrap().next().unwrap().unwrap().path();
        fs::write(log.join("identity"), "damaged").unwrap();
    }

    fn forget_watermark(&self) {
        fs::remove_file(self.directory.path().join("data/control/reached.json")).unwrap();
    }

    async fn start(self, flags: &[&str]) -> Node {
        Node::start_in(self.directory, &[&["--name", &self.name, "--peer", &self.peer, "--profile", "wan"], flags].concat()).await
    }

    async fn check_refused(&self, flags: &[&str], reason: &str) {
        let output = run_refused(self.directory.path(), &[&["--name", &self.name], flags].concat()).await;
        assert!(output.err.contains("error[E0611]") && output.err.contains(reason), "{output:?}");
    }
}

async fn three_servers() -> Cluster {
    let cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(store::STORE).expect(0);
    store::until_voters(&cluster, 3).await;
    until_tolerates(&cluster.nodes[0], 1).await;
    cluster
}

/// Restarts the last server, and returns a copy from the time in between.
async fn copy_last(cluster: &mut Cluster) -> Stopped {
    let data = cluster.nodes.last().unwrap().data();
    eventually("the saved address", || async { watermark(&data)["address"].is_string().then_some(()) }).await;
    let stopped = Stopped::of(cluster.nodes.pop().unwrap());
    let copy = stopped.copy();
    cluster.nodes.push(stopped.start(&[]).await);
    copy
}

fn watermark(data: &Path) -> serde_json::Value {
    serde_json::from_slice(&fs::read(data.join("control/reached.json")).unwrap_or_default()).unwrap_or_default()
}

async fn set(node: &Node, key: &str) {
    eventually("a write", || async { (node.run(&format!("store set data/notes {key} written")).code == 0).then_some(()) }).await;
}

async fn until_tolerates(node: &Node, losses: u64) {
    eventually("the tolerance", || async { (Cluster::view(node)?["tolerates"] == losses).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_storage_log_stays_refused_and_the_server_is_replaced() {
    let mut cluster = three_servers().await;
    let older = copy_last(&mut cluster).await;
    let second = Stopped::of(cluster.nodes.remove(1));
    set(&cluster.nodes[0], "key").await;
    // Only the other servers know about the loss, and only the storage log shows it.
    let third = Stopped::of(cluster.nodes.remove(1));
    third.restore_storage(&older);
    third.forget_watermark();
    third.check_refused(&["--peer", &third.peer], &format!("log of Stores, Queues and Volumes {OUTDATED}")).await;

    let first = Stopped::of(cluster.nodes.remove(0));
    cluster.nodes.push(second.start(&[]).await);
    third.check_refused(&["--peer", &third.peer], OUTDATED).await;
    cluster.nodes.push(first.start(&[]).await);
    cluster.nodes[0].until_says("store get data/notes key", "written").await;

    let token = cluster.token("server");
    let replacement = third.start(&["--join", &cluster.peer, "--token-file", token.to_str().unwrap(), "--replace", "node-c"]).await;
    until_tolerates(&replacement, 1).await;
    assert_eq!(replacement.run("store get data/notes key").expect(0).out, "written");
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_server_that_started_alone_stops_when_a_server_with_only_the_record_returns() {
    let mut cluster = three_servers().await;
    let older = copy_last(&mut cluster).await;
    drop(cluster.nodes.remove(1).cut_power());
    set(&cluster.nodes[0], "key").await;
    let third = Stopped::of(cluster.nodes.remove(1));
    third.restore_storage(&older);
    third.forget_watermark();
    cluster.nodes[0].terminate();
    cluster.nodes[0].wait_for_exit().await;
    let first = Stopped::of(cluster.nodes.remove(0));
    first.damage_storage();

    let mut outdated = third.start(&[]).await;
    let _first = first.start(&[]).await;
    assert_eq!(outdated.wait_for_exit().await, 1);
    assert!(outdated.log().contains("error[E0611]") && outdated.log().contains(OUTDATED), "{}", outdated.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn single_server_continues_with_an_older_storage_log_only_after_a_recovery() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.nodes[0].apply(store::STORE).expect(0);
    set(&cluster.nodes[0], "early").await;
    let older = copy_last(&mut cluster).await;
    set(&cluster.nodes[0], "late").await;
    cluster.nodes[0].terminate();
    cluster.nodes[0].wait_for_exit().await;
    let server = Stopped::of(cluster.nodes.remove(0));
    server.restore_storage(&older);
    server.check_refused(&[], "shoal recover").await;
    run_offline(&["recover", "--yes", "node-a", "--data-dir", server.directory.path().join("data").to_str().unwrap()]).expect(0);
    server.start(&[]).await.until_says("store get data/notes early", "written").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_is_refused_and_the_original_stays_a_copy() {
    let mut cluster = three_servers().await;
    let image = copy_last(&mut cluster).await;
    until_tolerates(&cluster.nodes[0], 1).await;
    let token = cluster.token("server");
    let replace = ["--join", &cluster.peer, "--token-file", token.to_str().unwrap(), "--replace", "node-c"];
    image.copy().check_refused(&replace, &format!("the original server runs at {}", image.peer)).await;

    // Without its former address, the clone is found only after its start. It may have become outdated before that.
    image.forget_watermark();
    image.copy().check_refused(&[], "").await;
    image.copy().check_refused(&["--advertise-peer", &image.peer], "").await;

    assert_eq!(Cluster::view(&cluster.nodes[0]).unwrap()["members"][2]["address"], image.peer.as_str());
    drop(cluster.nodes.remove(1).cut_power());
    set(&cluster.nodes[0], "key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tolerance_is_that_of_the_weaker_group() {
    let mut cluster = three_servers().await;
    cluster.nodes[0].until_says("doctor", "tolerates the loss of 1 member").await;
    let third = Stopped::of(cluster.nodes.remove(2));
    third.damage_storage();
    cluster.nodes.push(third.start(&[]).await);
    cluster.until_all_answer().await;

    until_tolerates(&cluster.nodes[2], 0).await;
    cluster.nodes[0].until_says("doctor", "not replicating: node-c.").await.expect(1);
    store::until_metric(&cluster.nodes[cluster.leader().await], "shoal_members_tolerated_losses 0").await;
    drop(cluster.nodes.remove(1).cut_power());
    cluster.nodes[0].until_says("doctor", "Stores, Queues and Volumes have no leader").await.expect(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_is_not_repeated_against_a_majority_that_has_returned() {
    let mut cluster = three_servers().await;
    let mut stopped: Vec<Stopped> = cluster.nodes.drain(..).map(Stopped::of).collect();
    let third = stopped.pop().unwrap();
    let data = third.directory.path().join("data");
    let recover = || run_offline(&["recover", "--yes", "node-c", "--data-dir", data.to_str().unwrap()]);
    // The last step of a recovery writes this file.
    let membership = fs::read(data.join("node.json")).unwrap();
    recover().expect(0);
    fs::write(data.join("node.json"), membership).unwrap();
    for server in stopped {
        cluster.nodes.push(server.start(&[]).await);
    }
    set(&cluster.nodes[0], "key").await;
    assert!(recover().expect(1).err.contains("a majority of the servers is running again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn server_without_its_membership_file_rejoins_only_as_a_replacement() {
    let mut cluster = Cluster::start(2, 0).await;
    let second = Stopped::of(cluster.nodes.remove(1));
    fs::remove_file(second.directory.path().join("data/node.json")).unwrap();
    let token = cluster.token("server");
    let flags = ["--join", &cluster.peer, "--token-file", token.to_str().unwrap(), "--replace", "node-b"];
    assert!(run_refused(second.directory.path(), &flags[..4]).await.err.contains("the log of a former server"));
    assert!(second.start(&flags).await.data().join("control/log.before").exists());
}
