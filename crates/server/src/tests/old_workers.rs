//! Workers that are older than the previous release, and would ignore `auth` or a Volume.

use std::sync::Arc;

use axum::{Extension, extract::State};
use model::id::Timestamp;
use state::{
    Applied, Command,
    command::{Change, CommandV1, CreateJoinToken, NodeFacts, NodeKeys, NodeRole, OLDEST_PEER_SCHEMA, UpdateNode},
};

use super::fixture::{self, join_command, write};
use crate::{
    extract::Query,
    handlers::node::{self, Worker},
};

#[tokio::test(flavor = "multi_thread")]
async fn an_old_worker_gets_no_assignment_until_it_is_upgraded() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    let (id, role) = ("t".parse().expect("an id"), NodeRole::Worker);
    let token = CreateJoinToken { id, secret_hash: [1; 32], role, expires_at: Timestamp(9), uses: None, note: String::new() };
    write(&context, Command::user(Timestamp(1), "ann", Change::CreateJoinToken(token))).await;
    let joined = write(&context, join_command("b", NodeKeys { server: None, worker: Some([3; 32]) })).await;
    let Applied::Joined { node, .. } = joined else { panic!("{joined:?}") };
    for (schema, expected) in [(OLDEST_PEER_SCHEMA - 1, Some("E0414")), (OLDEST_PEER_SCHEMA, None)] {
        let facts = NodeFacts { schema, ..context.state().node(node).expect("it has joined").facts() };
        write(&context, Command::V1(CommandV1::UpdateNode(UpdateNode { at: Timestamp(2), node, facts }))).await;
        let (state, worker, scope) = (|| State(Arc::clone(&context)), || Extension(Worker(node)), || Query(Default::default()));
        let assignments = node::assignments(state(), worker(), Query(Default::default()), scope(), Query(Default::default())).await;
        let endpoints = node::endpoints(state(), worker(), Query(api::endpoints::EndpointsQuery { since: None }), scope()).await;
        for refusal in [assignments.err(), endpoints.err()] {
            assert_eq!(refusal.as_ref().map(|refusal| refusal.detail().code.as_str()), expected, "schema {schema}");
        }
    }
    context.replica.consensus.shutdown().await;
}
