//! Updates of the endpoint table, and its copy on disk.

use model::{id::Digest, quantity::Millis};

use super::*;

const OWN: NodeId = NodeId(1);

/// `17` is a node with a mesh port; `17 silent` and `17 unreachable` have that state.
fn node(text: &str) -> MeshNode {
    let (number, state) = text.split_once(' ').unwrap_or((text, ""));
    let mesh = if state == "unreachable" { String::new() } else { format!("node-{number}:7072") };
    let key = |role: &str| Some(Digest::of(format!("{role} {number}").as_bytes()));
    let node = NodeId(number.parse().unwrap());
    MeshNode {
        node,
        mesh,
        zone: String::new(),
        region: String::new(),
        worker_key: key("worker"),
        server_key: None,
        silent: state == "silent",
    }
}

/// `hello/web`, `other/web` or the like under revision 1, ready on these nodes.
fn ready(component: &str, on: &[(u64, u32)]) -> ComponentEndpoints {
    ComponentEndpoints {
        component: component.parse().unwrap(),
        revision: model::id::RevisionNumber(1),
        max_in_flight: 100,
        queue_length: 1_024,
        queue_wait: Millis(5_000),
        ready: on.iter().map(|(node, instances)| (NodeId(*node), *instances)).collect(),
    }
}

fn whole(index: u64, nodes: &[&str], components: &[ComponentEndpoints]) -> EndpointUpdate {
    let nodes = nodes.iter().map(|text| node(text)).collect();
    EndpointUpdate { index: Index(index), whole: true, nodes, components: components.to_vec(), ..EndpointUpdate::default() }
}

fn change(index: u64) -> EndpointUpdate {
    EndpointUpdate { index: Index(index), ..EndpointUpdate::default() }
}

/// What `update` changes: `nodes`, then the update of each component for the gateway.
fn effect(table: &mut EndpointTable, update: EndpointUpdate) -> String {
    let changes = table.update(update).expect("it is not older");
    let remote = changes.components.iter().map(|key| {
        let remote = table.remote(key, OWN);
        let node = |node: &RemoteNode| format!("{}x{}{}", node.node.0, node.instances, if node.silent { "?" } else { "" });
        let nodes: Vec<_> = remote.nodes.iter().map(node).collect();
        format!("{}[{}]{}", key.component, nodes.join(" "), if remote.queue_length == 0 { " gone" } else { "" })
    });
    changes.nodes.then(|| "nodes".to_owned()).into_iter().chain(remote).collect::<Vec<_>>().join(", ")
}

#[test]
fn update_returns_only_changed_components() {
    let mut table = EndpointTable::default();
    let hello = ready("hello/web", &[(1, 1), (2, 3)]);
    let other = ready("other/web", &[]);
    let first = whole(5, &["1", "2", "3"], &[hello.clone(), other.clone()]);
    assert_eq!(effect(&mut table, first.clone()), "nodes, hello/web[2x3], other/web[]", "its own instances are not remote");
    assert_eq!(effect(&mut table, first), "", "the same table again");
    let moved = ready("hello/web", &[(3, 1)]);
    assert_eq!(effect(&mut table, EndpointUpdate { components: vec![moved], ..change(6) }), "hello/web[3x1]");
    assert_eq!(effect(&mut table, EndpointUpdate { nodes: vec![node("3 silent")], ..change(6) }), "nodes, hello/web[3x1?]");
    assert_eq!(effect(&mut table, EndpointUpdate { nodes: vec![node("3 unreachable")], ..change(7) }), "nodes, hello/web[]");
    assert_eq!(effect(&mut table, EndpointUpdate { nodes: vec![node("2 silent")], ..change(7) }), "nodes", "nothing runs there");
    assert_eq!(effect(&mut table, EndpointUpdate { removed_nodes: vec![NodeId(3)], ..change(8) }), "nodes, hello/web[]");
    let removed = vec![(other.component, other.revision)];
    assert_eq!(effect(&mut table, EndpointUpdate { removed_components: removed, ..change(9) }), "other/web[] gone");
    assert_eq!(effect(&mut table, whole(9, &["1", "2 silent"], &[])), "hello/web[] gone");
}

#[test]
fn rejects_table_from_older_state() {
    let mut table = EndpointTable::default();
    table.update(whole(5, &["1", "2"], &[ready("hello/web", &[(2, 1)])])).unwrap();
    let before = table.snapshot();
    let error = table.update(whole(4, &["1"], &[])).unwrap_err();
    assert_eq!(error.to_string(), "the endpoint table 4 is older than 5");
    assert_eq!(table.snapshot(), before);
}

#[test]
fn removed_node_is_no_cluster_member() {
    let cluster = ClusterId::from_bytes([1; 16]);
    let mut table = EndpointTable::default();
    table.update(whole(20, &["1", "2 unreachable", "3"], &[])).unwrap();
    table.update(EndpointUpdate { removed_nodes: vec![NodeId(3)], ..change(21) }).unwrap();
    let members = table.members(cluster);
    let membership = |number: u64| {
        let key = KeyDigest::from_bytes(Digest::of(format!("worker {number}").as_bytes()).0);
        members.status(&NodeIdentity { cluster, node: NodeId(number), role: Role::Worker }, &key)
    };
    use transport::MemberStatus::{Member, NewerThanList, Removed};
    assert_eq!([1, 2, 3, 22].map(membership), [Member, Member, Removed, NewerThanList]);
    assert_eq!(table.addresses().collect::<Vec<_>>(), [(NodeId(1), "node-1:7072")]);
}

#[test]
fn restores_saved_table() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("endpoints.json");
    let mut table = EndpointTable::default();
    let mut journal = journal::Journal::new(path.clone());
    for update in [
        whole(5, &["1", "2 silent"], &[ready("hello/web", &[(2, 1)]), ready("gone/web", &[(1, 1)])]),
        whole(6, &["2", "3"], &[ready("hello/web", &[(2, 1)]), ready("new/web", &[(3, 1)])]),
        EndpointUpdate { whole: false, ..whole(7, &[], &[ready("hello/web", &[(3, 2)])]) },
    ] {
        table.update(update).unwrap();
        journal.save(table.clone()).unwrap();
        assert_eq!(EndpointTable::load(&path).unwrap(), Some(table.snapshot()));
    }
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 3);
}
