//! Adapts the product's [`State`] to the simulation.

use std::{collections::BTreeSet, io, sync::Arc};

use api::v1::{ApiRole, Position, Principal};
use consensus::{Checkpoint, RestoreError, StateMachine};
use control::views::watch_events::{self, WatchSelection};
use model::id::{Digest, Index, NodeId};
use serde::{Deserialize, Serialize};
use state::{
    Applied, Command, DivergenceCheck, ObjectKey, Op, Refused, State,
    command::{Change, CommandV1, PutConfig, ReportStateHash, UserCommand},
    limits::CHECKPOINT_EVERY,
};

use crate::{
    Random, Subject, commands,
    scenario::{ChangeKind, Listing, ObjectVersion, WatchedChange},
};

/// Multiplier for log indices. Members then compare their states every twenty entries instead of every thousand, and
/// old checkpoints expire during a simulation.
const STRIDE: u64 = CHECKPOINT_EVERY / 20;

/// Entries between two invariant checks, which read the whole state.
const CHECK_ENTRIES: u64 = 5;

/// A command with an id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered {
    pub unique: u64,
    pub command: Command,
}

/// The replicated state with the ids of the applied commands.
#[derive(Debug, Clone)]
pub struct Replica {
    state: State,
    applied: Arc<BTreeSet<u64>>,
    /// A hash over all responses, so that a difference in responses shows in the state hash.
    responses_hash: u64,
}

impl Replica {
    pub fn state(&self) -> &State {
        &self.state
    }
}

fn user_change(numbered: &Numbered) -> Option<&Change> {
    let Command::V1(CommandV1::User(user)) = &numbered.command else { return None };
    Some(&user.change)
}

/// One FNV step over `text`.
fn mix(sum: u64, text: &str) -> u64 {
    text.bytes().fold(sum, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

impl StateMachine for Replica {
    type Command = Numbered;
    type Response = Result<Applied, Refused>;

    /// # Panics
    /// An invariant is broken. Consensus then fails the member, which the simulation reports.
    fn apply(&mut self, index: u64, numbered: &Numbered) -> Self::Response {
        let response = self.state.apply(Index(index * STRIDE), &numbered.command);
        Arc::make_mut(&mut self.applied).insert(numbered.unique);
        self.responses_hash = mix(self.responses_hash, &format!("{response:?}"));
        if index.is_multiple_of(CHECK_ENTRIES)
            && let Err(broken) = self.state.check()
        {
            panic!("an invariant is broken after {:?}: {broken}", numbered.command);
        }
        response
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        let own = std::iter::once(self.responses_hash).chain(self.applied.iter().copied()).flat_map(u64::to_be_bytes).collect();
        Box::new(std::iter::once(own).chain(self.state.records()))
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        let own = records.next().transpose()?.unwrap_or_default();
        let mut numbers = own.as_chunks().0.iter().copied().map(u64::from_be_bytes);
        let answers = numbers.next().ok_or_else(|| RestoreError::Record { number: 0, reason: "it is empty".to_owned() })?;
        let applied = Arc::new(numbers.collect());
        let state = State::restore(records).map_err(|error| RestoreError::State { reason: error.to_string() })?;
        Ok(Self { state, applied, responses_hash: answers })
    }

    fn hash(&self) -> [u8; 32] {
        let own: Vec<u8> = self.records().next().unwrap_or_default();
        Digest::of(&[self.state.hash().as_slice(), &own].concat()).0
    }
}

impl Subject for Replica {
    fn empty() -> Self {
        Self { state: State::empty(), applied: Arc::default(), responses_hash: 0xcbf2_9ce4_8422_2325 }
    }

    fn write(&self, unique: u64, random: &mut Random) -> Numbered {
        Numbered { unique, command: Command::V1(commands::random_command(&self.state, unique, random)) }
    }

    fn has_applied(&self, unique: u64) -> bool {
        self.applied.contains(&unique)
    }

    fn applied_index(&self) -> u64 {
        self.state.index().0 / STRIDE
    }

    fn written_object(numbered: &Numbered, response: &Self::Response) -> Option<ObjectVersion> {
        let (Change::PutConfig(put), Ok(Applied::Put { version, .. })) = (user_change(numbered)?, response) else { return None };
        Some(ObjectVersion { object: put.id.to_string(), version: version.0, content: format!("{:?}", put.data) })
    }

    fn deleted_object(numbered: &Numbered) -> Option<String> {
        let Change::DeleteConfig(delete) = user_change(numbered)? else { return None };
        Some(delete.id.to_string())
    }

    fn object(&self, object: &str) -> Option<ObjectVersion> {
        let config = self.state.config(&object.parse().ok()?)?;
        Some(ObjectVersion { object: object.to_owned(), version: config.version.0, content: format!("{:?}", config.data) })
    }

    fn retry(command: &Numbered, unique: u64) -> Option<Numbered> {
        let Command::V1(CommandV1::User(UserCommand { key: Some(_), .. })) = &command.command else { return None };
        Some(Numbered { unique, ..command.clone() })
    }

    fn consistent_responses(numbered: &Numbered, response: &Self::Response) -> Vec<(String, String)> {
        let Command::V1(CommandV1::User(user)) = &numbered.command else { return Vec::new() };
        let key = user.key.as_ref().map(|key| (format!("what {} asked under {key}", user.by), format!("{response:?}")));
        // At most one client may change a given version. A retry with the same key counts as the same client.
        let asked = user.key.clone().unwrap_or_else(|| numbered.unique.to_string());
        let won = match (&user.change, response) {
            (Change::PutConfig(PutConfig { id, expected_version: Some(expect), .. }), Ok(Applied::Put { version, .. }))
                if version != expect && expect.0 > 0 =>
            {
                Some((format!("who changed config {id} from {expect}"), asked))
            }
            _ => None,
        };
        key.into_iter().chain(won).collect()
    }

    fn bootstrap_commands(unique: u64) -> Vec<Numbered> {
        (unique..).zip(commands::bootstrap_commands()).map(|(unique, command)| Numbered { unique, command: Command::V1(command) }).collect()
    }

    fn join_command(name: &str, unique: u64) -> Option<Numbered> {
        Some(Numbered { unique, command: Command::V1(commands::join_server(name)) })
    }

    fn assigned_id(response: &Self::Response) -> Option<u64> {
        match response {
            Ok(Applied::Joined { node, .. }) => Some(node.0),
            _ => None,
        }
    }

    fn state_hash_report(member: u64, checkpoint: Checkpoint, unique: u64) -> Option<Numbered> {
        let index = checkpoint.index * STRIDE;
        let attest = ReportStateHash { node: NodeId(member), index: Index(index), hash: checkpoint.hash };
        index.is_multiple_of(CHECKPOINT_EVERY).then_some(Numbered { unique, command: Command::V1(CommandV1::ReportStateHash(attest)) })
    }

    fn divergence(&self, member: u64, checkpoint: Checkpoint, voters: &[u64]) -> Option<String> {
        let voters = voters.iter().copied().map(NodeId).collect();
        match self.state.check_divergence(NodeId(member), (Index(checkpoint.index * STRIDE), checkpoint.hash), &voters) {
            DivergenceCheck::Agree | DivergenceCheck::Undecided => None,
            DivergenceCheck::Diverged { majority, .. } => {
                Some(if majority { "the majority differs" } else { "no majority agrees" }.to_owned())
            }
        }
    }

    fn list(&self) -> Listing {
        let objects = self.objects().map(|key| (format!("{key:?}"), self.row(&key).unwrap_or_default())).collect();
        Listing { index: self.state.index(), objects }
    }

    fn changes(&self, after: Position) -> Result<(Vec<WatchedChange>, Position), Index> {
        let principal = Principal { name: "ana".to_owned(), role: ApiRole::Admin, namespace: None };
        let (changes, behind) =
            watch_events::next_changes(&self.state, after, &WatchSelection { kinds: Vec::new(), namespace: None, principal })?;
        let changed = changes.into_iter().map(|change| WatchedChange {
            at: Position { index: change.index, within: Some(change.number) },
            object: format!("{:?}", change.object),
            kind: match change.op {
                Op::Added => ChangeKind::Added,
                Op::Modified => ChangeKind::Modified,
                Op::Deleted => ChangeKind::Deleted,
            },
            now: self.row(&change.object),
        });
        Ok((changed.collect(), behind))
    }
}

impl Replica {
    fn objects(&self) -> impl Iterator<Item = ObjectKey> {
        let state = &self.state;
        let nodes = state.nodes().map(|row| ObjectKey::Node(row.id, row.name.clone()));
        let tokens = state.join_tokens().map(|row| ObjectKey::JoinToken(row.id.clone()));
        let tokens = tokens.chain(state.api_tokens().map(|row| ObjectKey::ApiToken(row.id.clone())));
        let apps = state.apps().map(|row| ObjectKey::App(row.id.clone()));
        let apps = apps.chain(state.all_revisions().map(|row| ObjectKey::Revision(row.app.clone(), row.number)));
        let apps = apps.chain(state.placements().map(|row| ObjectKey::Placement(row.id, row.instance.clone())));
        let values = state.configs().map(|row| ObjectKey::Config(row.id.clone()));
        let values = values.chain(state.secrets().map(|row| ObjectKey::Secret(row.id.clone())));
        let values = values.chain(state.namespaces().map(|row| ObjectKey::Namespace(row.name.clone())));
        state.cluster().map(|_| ObjectKey::Cluster).into_iter().chain(nodes).chain(tokens).chain(apps).chain(values)
    }

    /// The object as text, if it exists.
    fn row(&self, key: &ObjectKey) -> Option<String> {
        let state = &self.state;
        match key {
            ObjectKey::Cluster => state.cluster().map(|row| format!("{row:?}")),
            ObjectKey::Node(id, _) => state.node(*id).map(|row| format!("{row:?}")),
            ObjectKey::JoinToken(id) => state.join_token(id).map(|row| format!("{row:?} {:?}", row.version)),
            ObjectKey::ApiToken(id) => state.api_token(id).map(|row| format!("{row:?}")),
            ObjectKey::App(id) => state.app(id).map(|row| format!("{row:?}")),
            ObjectKey::Revision(app, number) => state.revision(app, *number).map(|row| format!("{row:?}")),
            ObjectKey::Placement(id, _) => state.placement(*id).map(|row| format!("{row:?}")),
            ObjectKey::Config(id) => state.config(id).map(|row| format!("{row:?}")),
            ObjectKey::Secret(id) => state.secret(id).map(|row| format!("{row:?}")),
            ObjectKey::Namespace(name) => state.namespace(name).map(|row| format!("{row:?}")),
            ObjectKey::Store(id) => state.store(id).map(|row| format!("{row:?}")),
            ObjectKey::Volume(id) => state.volume(id).map(|row| format!("{row:?}")),
            ObjectKey::Queue(id) => state.queue(id).map(|row| format!("{row:?}")),
        }
    }
}
