//! A cluster of one node for tests. Commands and plans are applied at once.

use model::id::{Digest, Timestamp};
use state::{
    Command, State,
    command::{
        Change, CommandV1, CreateJoinToken, Deploy, FoundCluster, Join, JoinTokenProof, NodeAddresses, NodeFacts, NodeKeys, NodeRole,
        SealedBytes,
    },
};

use crate::views::{reports::WorkerReports, state_view::StateView};

pub(crate) fn founded() -> State {
    founded_with(state::command::SCHEMA)
}

pub(crate) fn founded_with(schema: u32) -> State {
    let node = NodeFacts {
        name: "one".into(),
        keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
        addresses: Default::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1 << 40,
        cpu_millis: 1_000,
        release: "1".into(),
        schema,
    };
    let ca_certificate = Vec::new();
    let ca_key = SealedBytes(Vec::new());
    let mut state = State::empty();
    apply(&mut state, CommandV1::FoundCluster(FoundCluster { at: Timestamp(0), cluster: [0; 16], ca_certificate, ca_key, node }));
    state
}

pub(crate) fn worker(name: &str, key: u8, schema: u32) -> NodeFacts {
    NodeFacts {
        name: name.into(),
        keys: NodeKeys { server: None, worker: Some([key; 32]) },
        addresses: NodeAddresses { mesh: format!("{name}:7072"), ..NodeAddresses::default() },
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1 << 40,
        cpu_millis: 1_000,
        release: "1".into(),
        schema,
    }
}

/// Adds `node` with a join token.
pub(crate) fn join(state: &mut State, node: NodeFacts) {
    let token = CreateJoinToken {
        id: node.name.parse().expect("an id"),
        secret_hash: [1; 32],
        role: if node.keys.server.is_some() { NodeRole::Server } else { NodeRole::Worker },
        expires_at: Timestamp(9),
        uses: None,
        note: String::new(),
    };
    apply(state, user_command(Change::CreateJoinToken(token)));
    let join_token = Some(JoinTokenProof { token: node.name.parse().expect("an id"), secret_hash: [1; 32] });
    apply(state, CommandV1::Join(Join { at: Timestamp(1), join_token, node }));
}

/// A view after `commands`, without reports.
pub(crate) fn state_view(commands: &[CommandV1]) -> StateView {
    let mut state = founded();
    for command in commands {
        apply(&mut state, command.clone());
        apply_plan(&mut state);
    }
    StateView {
        state,
        observed: Default::default(),
        reports: WorkerReports::default(),
        now: Timestamp(0),
        apps: Default::default(),
        used_memory: Default::default(),
        gateway_port: 80,
        https_port: None,
        certificate: std::sync::Arc::new(|_| None),
        topics: std::sync::Arc::new(|_, _| None),
    }
}

pub(crate) fn apply(state: &mut State, command: CommandV1) {
    state.apply(state.index().next(), &Command::V1(command)).expect("a valid command");
}

pub(crate) fn user_command(change: Change) -> CommandV1 {
    let Command::V1(command) = Command::user(Timestamp(0), "ana", change);
    command
}

/// Applies the next plan of the scheduler.
pub(crate) fn apply_plan(state: &mut State) {
    let plan = scheduler::plan(state, &Default::default(), Timestamp(0));
    if !plan.is_empty() {
        apply(state, CommandV1::ApplyPlan(plan));
    }
}

pub(crate) fn deploy(name: &str, fields: &str) -> CommandV1 {
    let source = Digest::of(b"artifact");
    let text = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{source: \"{source}\", {fields}}}}}}}\n"
    );
    let documents = model::manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
    let Some(model::manifest::Document::App(app)) = documents.into_iter().next() else { panic!("one app") };
    user_command(Change::Deploy(Deploy::of(&app).expect("every source is a digest")))
}
