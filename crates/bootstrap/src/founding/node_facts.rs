//! Converts the facts about a node between the API ([`Introduction`]) and the log ([`NodeFacts`]).

use std::collections::BTreeMap;

use antidote::Mutex;
use api::peer::{Introduction, ServerAddress};
use model::id::{NodeId, Timestamp};
use state::{
    Command, NodeRecord, Refused, State,
    command::{CommandV1, Locality, NodeAddresses, NodeFacts, NodeKeys, UpdateNode},
};

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The newest command schema that this version reads.
pub const SCHEMA: u32 = state::command::SCHEMA;

pub fn facts(node: &Introduction, keys: NodeKeys) -> NodeFacts {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    NodeFacts {
        name: node.name.clone(),
        keys,
        addresses: NodeAddresses { peer: text(&node.peer), mesh: text(&node.mesh), api: text(&node.api) },
        locality: Locality { zone: text(&node.zone), region: text(&node.region) },
        labels: node.labels.clone(),
        memory_bytes: node.memory_bytes,
        cpu_millis: node.cpu_millis,
        release: node.release.clone(),
        schema: node.schema,
    }
}

/// The peer addresses of all servers in `state`.
pub fn server_addresses(state: &State) -> Vec<ServerAddress> {
    let servers = state.servers().filter(|node| !node.addresses.peer.is_empty());
    servers.map(|node| ServerAddress { node: node.id, peer: node.addresses.peer.clone() }).collect()
}

/// `None` if `state` does not list `node`.
pub fn introduction_of(state: &State, node: NodeId) -> Option<Introduction> {
    let record = state.node(node)?;
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    Some(Introduction {
        name: record.name.clone(),
        peer: text(&record.addresses.peer),
        mesh: text(&record.addresses.mesh),
        api: text(&record.addresses.api),
        zone: text(&record.locality.zone),
        region: text(&record.locality.region),
        labels: record.labels.clone(),
        memory_bytes: record.memory_bytes,
        cpu_millis: record.cpu_millis,
        release: record.release.clone(),
        schema: record.schema,
    })
}

/// The facts after a new introduction. Keeps the name with which the node joined, and known addresses that the node does not report.
pub fn updated_facts(record: &NodeRecord, introduction: &Introduction) -> NodeFacts {
    let mut fresh = NodeFacts { name: record.name.clone(), ..facts(introduction, record.keys) };
    let known = &record.addresses;
    let addresses = &mut fresh.addresses;
    for (now, before) in [(&mut addresses.peer, &known.peer), (&mut addresses.mesh, &known.mesh), (&mut addresses.api, &known.api)] {
        if now.is_empty() {
            now.clone_from(before);
        }
    }
    fresh
}

/// The command that updates the record of `node` to the facts in its worker's report. None when the record is up to date, when the state would refuse the
/// change, which is logged, and when the node has a control plane, which updates it.
pub fn update_from_worker(state: &State, now: Timestamp, node: NodeId, introduction: &Introduction) -> Option<Command> {
    let record = state.node(node).filter(|record| !record.is_server())?;
    let facts = updated_facts(record, introduction);
    if record.facts() == facts {
        return None;
    }
    let command = Command::V1(CommandV1::UpdateNode(UpdateNode { at: now, node, facts }));
    let mut trial = state.dry_run();
    trial.apply(trial.index().next(), &command).inspect_err(|refused| warn_once(state, record, refused)).is_ok().then_some(command)
}

/// Every report of a worker repeats its facts, so a refusal is logged only when its reason is new.
fn warn_once(state: &State, node: &NodeRecord, refused: &Refused) {
    static LOGGED: Mutex<BTreeMap<NodeId, String>> = Mutex::new(BTreeMap::new());
    let reason = refused.problem().message;
    let mut logged = LOGGED.lock();
    if logged.get(&node.id) != Some(&reason) {
        tracing::warn!(node.name = node.name, error.code = refused.code().as_str(), reason, "the update of a node was refused");
        logged.retain(|id, _| state.node(*id).is_some());
        logged.insert(node.id, reason);
    }
}

pub fn is_up_to_date(state: &State, node: NodeId, introduction: &Introduction) -> bool {
    state.node(node).is_some_and(|record| record.facts() == updated_facts(record, introduction))
}

#[cfg(test)]
mod tests {
    use state::command::{Change, CreateJoinToken, FoundCluster, Join, JoinTokenProof, NodeRole, SealedBytes};

    use super::*;

    fn node(name: &str, keys: NodeKeys, schema: u32) -> NodeFacts {
        NodeFacts {
            name: name.into(),
            keys,
            addresses: NodeAddresses { mesh: "10.0.0.2:7072".into(), ..NodeAddresses::default() },
            locality: Locality::default(),
            labels: Default::default(),
            memory_bytes: 1,
            cpu_millis: 1,
            release: "0.1.0".into(),
            schema,
        }
    }

    /// A server with a worker, and a node with an older worker only.
    fn cluster() -> (State, NodeId, NodeId) {
        let mut state = State::empty();
        let both = node("one", NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) }, SCHEMA);
        let found =
            FoundCluster { at: Timestamp(1), cluster: [7; 16], ca_certificate: Vec::new(), ca_key: SealedBytes(Vec::new()), node: both };
        let token = CreateJoinToken {
            id: "t".parse().expect("an id"),
            secret_hash: [1; 32],
            role: NodeRole::Worker,
            expires_at: Timestamp(9),
            uses: None,
            note: String::new(),
        };
        let admission = Some(JoinTokenProof { token: "t".parse().expect("an id"), secret_hash: [1; 32] });
        let worker = node("two", NodeKeys { server: None, worker: Some([3; 32]) }, SCHEMA - 1);
        let join = Command::V1(CommandV1::Join(Join { at: Timestamp(1), join_token: admission, node: worker }));
        let token = Command::user(Timestamp(1), "ann", Change::CreateJoinToken(token));
        for command in [Command::V1(CommandV1::FoundCluster(found)), token, join] {
            state.apply(state.index().next(), &command).expect("a valid command");
        }
        let id = |name| state.nodes().find(|node| node.name == name).expect("it joined").id;
        let one = id("one");
        let two = id("two");
        (state, one, two)
    }

    /// After an upgrade, the report of a worker updates the version and address of its own node, and of no other.
    #[test]
    fn worker_report_updates_its_node() {
        let (mut state, server, worker) = cluster();
        let now = Timestamp(2);
        let current = introduction_of(&state, worker).expect("it is there");
        assert_eq!(update_from_worker(&state, now, worker, &current), None);
        let newer = Introduction { name: "new-host-name".into(), schema: SCHEMA, mesh: Some("10.0.0.2:9999".into()), ..current.clone() };
        let update = update_from_worker(&state, now, worker, &newer).expect("the facts have changed");
        state.apply(state.index().next(), &update).expect("the dry run succeeded");
        let record = state.node(worker).expect("it is there");
        assert_eq!(record.name, "two");
        assert_eq!((record.schema, record.addresses.mesh.as_str()), (SCHEMA, "10.0.0.2:9999"));
        assert_eq!(update_from_worker(&state, now, worker, &newer), None, "it is written once");
        assert_eq!(
            update_from_worker(&state, now, worker, &Introduction { zone: Some("z".repeat(10_000)), ..current }),
            None,
            "the state would refuse it"
        );
        let of_server = Introduction { schema: state::command::SCHEMA, ..introduction_of(&state, server).expect("it is there") };
        assert_eq!(update_from_worker(&state, now, server, &of_server), None, "its control plane speaks for it");
    }
}
