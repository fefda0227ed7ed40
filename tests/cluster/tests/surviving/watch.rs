//! A watch on a cluster switches to another server when its server fails, without gaps or duplicates.

use std::time::Duration;

use api::{
    client::{Client, WatchOutput},
    v1::{ConfigRequest, ObjectEvent, ObjectQuery},
};
use cluster_tests::{cluster::Cluster, eventually, node};
use model::id::Index;
use tokio::time::timeout;

const WRITES: u64 = 60;

#[tokio::test(flavor = "multi_thread")]
async fn watch_survives_server_failures_without_gaps_or_duplicates() {
    let cluster = Cluster::with_fast_elections(3).await;
    let servers: Vec<_> = cluster.nodes.iter().map(|node| node.api.parse().expect("an address")).collect();
    let client = Client::with_servers(servers).with_patience(Duration::from_secs(60));
    let (namespace, name) = ("default".parse().expect("a name"), "counter".parse().expect("a name"));
    let mut watch = client.watch(ObjectQuery { kind: Some("Config".into()), ..ObjectQuery::default() });
    assert!(matches!(watch.next().await, Ok(WatchOutput::Event(ObjectEvent::Bookmark { .. }))));
    let writer = client.clone();
    let (done, mut all) = tokio::sync::watch::channel(None);
    let writing = tokio::spawn(async move {
        let (mut acknowledged, mut tries) = (Vec::new(), 0);
        for number in 1..=WRITES {
            let written = eventually("an acknowledged write", || {
                // An interrupted write may have taken effect. The same data again would change nothing and cause no event.
                tries += 1;
                let data = [("number".to_owned(), number.to_string()), ("try".to_owned(), tries.to_string())].into();
                let (writer, path) = (&writer, (&namespace, &name));
                async move { writer.put_config(path.0, path.1, &ConfigRequest { data, expect: None }).await.ok() }
            });
            // The index of the entry that changed the Config: a retry of a committed write changes nothing.
            acknowledged.push(written.await.version.expect("a config has a version"));
        }
        done.send_replace(Some(acknowledged));
    });
    let mut received = Vec::new();
    let mut killed = 0;
    let receive_all = async {
        let is_last = |received: &[Index], all: &Option<Vec<Index>>| all.as_ref().is_some_and(|all| received.last() >= all.last());
        while !is_last(&received, &all.borrow_and_update()) {
            let watched = tokio::select! {
                watched = watch.next() => watched,
                _ = all.changed(), if all.has_changed().is_ok() => continue,
            };
            let WatchOutput::Event(event) = watched.expect("a server responds") else { panic!("the event history was truncated") };
            let (ObjectEvent::Added(change) | ObjectEvent::Modified(change)) = event else { continue };
            received.push(change.at.index);
            // Each server fails once, also the one that serves the watch.
            if received.len() % 15 == 0 && killed < 3 {
                node::kill(cluster.nodes[killed].child("control-plane").expect("the control plane runs"));
                killed += 1;
            }
        }
    };
    let is_complete = timeout(Duration::from_secs(120), receive_all).await;
    assert!(is_complete.is_ok(), "no event of the last write after {received:?}, {killed} servers failed");
    writing.await.expect("the writer ends");
    let acknowledged = all.borrow().clone().expect("the writer finished");
    assert!(received.windows(2).all(|pair| pair[0] < pair[1]), "events out of order or duplicated: {received:?}");
    let missing: Vec<_> = acknowledged.iter().filter(|index| !received.contains(index)).collect();
    assert!(missing.is_empty(), "{missing:?} were acknowledged, and only {received:?} were received");
    assert!(killed > 0 && acknowledged.len() as u64 == WRITES, "{killed} servers failed, {} writes were acknowledged", acknowledged.len());
}
