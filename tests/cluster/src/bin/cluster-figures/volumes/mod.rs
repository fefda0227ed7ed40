//! SQLite on a Volume, on three servers with the default timeouts. Owns the deployment of `tests/sqlite-guest` and the choice of the leader.

pub mod lost;
pub mod release;
pub mod speed;
mod traffic;

use cluster_tests::{cluster::Cluster, eventually, node::Node, store};

/// Reuse without a limit keeps SQLite's connection and its page cache.
const ONE_SANDBOX: &str = "reuse: {mode: serial, sandboxes: 1, maxRequests: 0}";

/// The role of a node in both Raft groups: the control plane and the storage.
#[derive(Clone, Copy)]
enum Role {
    Leader,
    Follower,
}

/// A deployment of the guest at `http://127.0.0.1/NAME`.
struct App<'a> {
    name: &'a str,
    /// `maxBytes` of its Volume. Without a Volume, the database is in memory.
    volume_bytes: Option<&'a str>,
    /// Further fields of the component.
    fields: &'a str,
}

impl Role {
    const ALL: [Self; 2] = [Self::Leader, Self::Follower];

    fn name(self) -> &'static str {
        match self {
            Self::Leader => "the leader",
            Self::Follower => "a follower",
        }
    }

    /// Transfers the leadership so that the node at `index` has this role.
    async fn give_to(self, cluster: &Cluster, index: usize) {
        let leader = match self {
            Self::Leader => index,
            Self::Follower => (index + 1) % cluster.nodes.len(),
        };
        eventually("the transfer of the leadership", || async {
            cluster.nodes[leader].shoal(&["member", "transfer", node_name(&cluster.nodes[leader])]);
            (cluster.leader().await == leader && store::leads(&cluster.nodes[leader].metrics).await).then_some(())
        })
        .await;
    }
}

impl App<'_> {
    fn deploy(&self, node: &Node, guest: &str) {
        let Self { name, volume_bytes, fields } = self;
        let head = |kind: &str| format!("apiVersion: shoal.dev/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n");
        let (volume, database) = match volume_bytes {
            Some(bytes) => (
                format!("{}spec: {{maxBytes: {bytes}}}\n---\n", head("Volume")),
                format!("volume: {{to: {name}, paths: {{data: /data}}}}, env: {{DATABASE: /data/orders.db}}"),
            ),
            None => (String::new(), "env: {DATABASE: ':memory:'}".to_owned()),
        };
        let component = format!("source: {guest:?}, routes: [{{host: 127.0.0.1, path: /{name}}}], {database}, {fields}");
        node.apply_with_permissions(&format!("{volume}{}spec: {{components: {{web: {{{component}}}}}}}\n", head("App"))).expect(0);
    }
}

fn node_name(node: &Node) -> &str {
    node.ready()["node"].as_str().expect("a node has a name")
}
