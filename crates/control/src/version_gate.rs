//! What a cluster refuses while its nodes run different releases. See docs/design/state-and-log.md.

use model::{Code, frozen::Frozen, problem::Problem};
use state::{
    NodeRecord, Revision, State,
    command::{Change, LISTEN_SCHEMA, LONE_ROLLBACK_SCHEMA, OLDEST_PEER_SCHEMA, SCHEMA},
};

/// Something in a revision that the nodes of the previous release would get wrong.
struct Feature {
    name: &'static str,
    path: &'static str,
    schema: u32,
    is_used: fn(&Frozen) -> bool,
}

/// A worker that lacks one of these would run the program wrongly, so it gets no instances while a stored revision uses it.
const OF_WORKERS: [Feature; 4] = [
    Feature { name: "`next`", path: "spec.components", schema: LISTEN_SCHEMA, is_used: Frozen::has_middleware },
    Feature { name: "`uses`", path: "spec.components", schema: LISTEN_SCHEMA, is_used: |frozen| !frozen.compositions().is_empty() },
    Feature { name: "`listen`", path: "spec.components", schema: LISTEN_SCHEMA, is_used: Frozen::listens },
    Feature { name: "`files` below a mount", path: "spec.components", schema: LISTEN_SCHEMA, is_used: Frozen::has_files_in_volume },
];

const OF_ROLLOUTS: [Feature; 1] = [Feature {
    name: "`reuse.keepRunning` with `autoRollback`",
    path: "spec.rollout",
    schema: LONE_ROLLBACK_SCHEMA,
    is_used: |frozen| frozen.serves_alone() && frozen.rollout().auto_rollback,
}];

const UPGRADE_HELP: &str = concat!("install shoal ", env!("CARGO_PKG_VERSION"), " on that machine, and start it again");

/// E0414 for the first feature of a revision that a node does not support. `freeze` returns the revision that would be stored.
pub fn unsupported_app(state: &State, freeze: impl FnOnce() -> Frozen) -> Option<Problem> {
    state.node_below(SCHEMA)?;
    let frozen = freeze();
    // A node that gets no instances holds nothing up.
    let oldest = oldest_node_schema(state);
    OF_ROLLOUTS.iter().chain(&OF_WORKERS).filter(|feature| feature.schema > oldest && (feature.is_used)(&frozen)).find_map(|feature| {
        let node = state.node_below(feature.schema)?;
        let message = format!("{} needs every node to be new enough, and {} runs shoal {}", feature.name, node.name, node.release);
        let help = concat!("upgrade every node to shoal ", env!("CARGO_PKG_VERSION"), ", one after the other, then apply it again");
        Some(Problem::new(Code::E0414, message).at(feature.path).label("newer than a node").help(help))
    })
}

/// E0414 for a node that is older than the previous release, or cannot run a stored revision. It would ignore `auth`, a Volume or `listen`,
/// so it may not join, and gets no instances.
pub fn unsupported_node(state: &State, name: &str, release: &str, schema: u32) -> Option<Problem> {
    let need = match schema {
        LISTEN_SCHEMA.. => return None,
        OLDEST_PEER_SCHEMA.. => {
            let (revision, feature) = demanding_revision(state)?;
            format!("the app {} uses {}, which needs 0.6", revision.app, feature.name)
        }
        _ => "this cluster needs 0.5".to_owned(),
    };
    Some(Problem::new(Code::E0414, format!("{name} runs shoal {release}, and {need} or later on every node")).help(UPGRADE_HELP))
}

/// The same if the node may not follow the cluster at all. A node that only lacks a feature of workers keeps its routes up to date.
pub fn unsupported_gateway(state: &State, node: &NodeRecord) -> Option<Problem> {
    unsupported_node(state, &node.name, &node.release, node.schema).filter(|_| node.schema < OLDEST_PEER_SCHEMA)
}

/// The lowest schema that [`unsupported_node`] accepts for the nodes of `state`.
pub fn oldest_node_schema(state: &State) -> u32 {
    state.node_below(LISTEN_SCHEMA).and_then(|_| demanding_revision(state)).map_or(OLDEST_PEER_SCHEMA, |_| LISTEN_SCHEMA)
}

/// Earlier revisions count, because a rollback may start them.
fn demanding_revision(state: &State) -> Option<(&Revision, &'static Feature)> {
    state.all_revisions().find_map(|revision| Some((revision, OF_WORKERS.iter().find(|feature| (feature.is_used)(&revision.frozen))?)))
}

/// Whether a server that is older than the previous release keeps the schema down. The leader then schedules nothing, because `apply`
/// would follow the rules of that server.
pub fn is_paused(state: &State) -> bool {
    state.cluster().is_some_and(|cluster| cluster.schema < OLDEST_PEER_SCHEMA)
}

/// E0414 with the server that pauses the cluster.
pub fn pause(state: &State) -> Option<Problem> {
    let server = is_paused(state).then(|| state.servers().find(|server| !server.is_supported()))??;
    let message = format!("changes and scheduling are paused, because the server {} last ran shoal {}", server.name, server.release);
    let help = format!("{UPGRADE_HELP}; if the machine is lost, run   shoal member remove {} --lost", server.name);
    Some(Problem::new(Code::E0414, message).help(help))
}

/// Whether a paused cluster accepts `change`: it is needed to log in and to replace a server, or it revokes access.
pub fn passes_pause(change: &Change) -> bool {
    matches!(
        change,
        Change::RemoveNode(_)
            | Change::CreateJoinToken(_)
            | Change::CreateLoginToken(_)
            | Change::RevokeJoinToken(_)
            | Change::RevokeApiToken(_)
            | Change::RecordIntent(_)
    )
}

#[cfg(test)]
mod tests {
    use api::v1::{ApiRole, Principal};
    use model::id::Timestamp;
    use state::{
        FOUNDER,
        command::{CommandV1, Deploy, NodeFacts, NodeKeys, RemoveNode, UpdateNode},
    };

    use super::*;
    use crate::{
        admission::{
            caller::Caller,
            links::tests::app,
            proposal::{ChangeRequest, prepare},
        },
        views::fixture,
    };

    fn deploy(fields: &str) -> Deploy {
        Deploy::of(&app("shop", &format!("web: {{source: 'SOURCE', {fields}}}"))).expect("it has digests")
    }

    fn refusal(state: &State, change: Change) -> Option<Problem> {
        let principal = Principal { name: "ana".to_owned(), role: ApiRole::Admin, namespace: None };
        let caller = Caller { principal, by_token: false, token: None, source_address: String::new(), idempotency_key: None };
        prepare(state, &ChangeRequest::change(&caller, "", Timestamp(1), change)).err().map(|mut problems| problems.remove(0).1)
    }

    #[test]
    fn a_feature_waits_for_the_last_node() {
        let listen = "listen: {port: 80}";
        let overlay =
            format!("files: [{{from: 'sha256:{}', to: /app/a}}], volume: {{to: notes, paths: {{project: /app}}}}", "0".repeat(64));
        let lone = "scale: {replicas: 1}, reuse: {mode: concurrent, sandboxes: 1, maxRequests: 0, keepRunning: true}";
        for (fields, schema, is_refused) in [
            (listen, OLDEST_PEER_SCHEMA, true),
            (&overlay, OLDEST_PEER_SCHEMA, true),
            (&overlay, SCHEMA, false),
            (lone, OLDEST_PEER_SCHEMA, true),
            (lone, SCHEMA, false),
            ("", OLDEST_PEER_SCHEMA, false),
        ] {
            let mut state = fixture::founded_with(SCHEMA);
            fixture::join(&mut state, fixture::worker("two", 3, schema));
            let problem = unsupported_app(&state, || deploy(fields).frozen);
            assert_eq!(problem.is_some_and(|problem| problem.message.contains("two runs shoal")), is_refused, "{fields} {schema}");
        }
    }

    #[test]
    fn listen_and_a_node_of_the_previous_release_never_meet() {
        let mut state = fixture::founded_with(SCHEMA);
        let joins = |state: &State| unsupported_node(state, "two", "0.5.0", OLDEST_PEER_SCHEMA).map(|problem| problem.message);
        assert_eq!(joins(&state), None);
        fixture::apply(&mut state, fixture::user_command(Change::Deploy(deploy("listen: {port: 80}"))));
        assert!(joins(&state).is_some_and(|message| message.contains("shop uses `listen`")));
        assert_eq!(unsupported_node(&state, "two", "0.6.0", SCHEMA), None);

        fixture::join(&mut state, fixture::worker("two", 3, OLDEST_PEER_SCHEMA));
        assert_eq!(oldest_node_schema(&state), LISTEN_SCHEMA);
        let two = state.node_named("two").expect("it has joined");
        assert_eq!(unsupported_gateway(&state, two), None);
        assert!(unsupported_gateway(&state, &NodeRecord { schema: OLDEST_PEER_SCHEMA - 1, ..two.clone() }).is_some());
        assert_eq!(unsupported_app(&state, || deploy("listen: {port: 81}").frozen), None);
    }

    #[test]
    fn an_absent_old_server_pauses_everything_but_its_removal() {
        let mut state = fixture::founded_with(OLDEST_PEER_SCHEMA - 1);
        let keys = NodeKeys { server: Some([3; 32]), worker: None };
        fixture::join(&mut state, NodeFacts { keys, ..fixture::worker("two", 3, OLDEST_PEER_SCHEMA - 1) });
        let facts = NodeFacts { schema: SCHEMA, ..state.node(FOUNDER).expect("the founder").facts() };
        fixture::apply(&mut state, CommandV1::UpdateNode(UpdateNode { at: Timestamp(1), node: FOUNDER, facts }));
        let problem = refusal(&state, Change::Deploy(deploy(""))).expect("it is paused");
        assert!(problem.code == Code::E0414 && problem.help.contains("shoal member remove two"), "{problem:?}");

        let remove = Change::RemoveNode(RemoveNode { node: state.node_named("two").expect("it has joined").id, lost: true });
        assert_eq!(refusal(&state, remove.clone()), None);
        fixture::apply(&mut state, fixture::user_command(remove));
        assert_eq!(refusal(&state, Change::Deploy(deploy(""))), None);
    }
}
