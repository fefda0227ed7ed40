//! Detects whether the state of this server diverged from the majority, by the state hashes at checkpoints.
//! `state::State::verdict` compares them. A diverged server halts, because its answers and proposals may be wrong.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Checkpoint;
use data_encoding::HEXLOWER;
use model::id::{Index, NodeId};
use state::{DivergenceCheck, State, limits::CHECKPOINTS_KEPT};

#[derive(Debug, PartialEq, Eq)]
pub enum DivergenceStatus {
    /// Not enough hashes yet.
    Unknown,
    /// The majority has the same state at this checkpoint.
    Agreed(Index),
    /// Servers differ, and no state has a majority.
    NoMajority(String),
    /// The majority has another state at this checkpoint.
    Halt(Index, String),
}

/// Hashes of this server that are not yet compared with all others.
#[derive(Debug, Default)]
pub struct OwnCheckpoints(BTreeMap<Index, [u8; 32]>);

impl OwnCheckpoints {
    pub fn add(&mut self, Checkpoint { index, hash }: Checkpoint) {
        self.0.insert(Index(index), hash);
        while self.0.len() > CHECKPOINTS_KEPT {
            self.0.pop_first();
        }
    }

    pub fn has_unverified(&self) -> bool {
        !self.0.is_empty()
    }

    /// Compares all open checkpoints and drops those with a result.
    pub fn verify(&mut self, state: &State, me: NodeId, voters: &BTreeSet<NodeId>) -> DivergenceStatus {
        let mut finding = DivergenceStatus::Unknown;
        self.0.retain(|at, hash| match state.check_divergence(me, (*at, *hash), voters) {
            DivergenceCheck::Agree => {
                if matches!(finding, DivergenceStatus::Unknown | DivergenceStatus::Agreed(_)) {
                    finding = DivergenceStatus::Agreed(*at);
                }
                false
            }
            DivergenceCheck::Undecided => true,
            DivergenceCheck::Diverged { majority: false, at, .. } => {
                if matches!(finding, DivergenceStatus::Unknown | DivergenceStatus::Agreed(_)) {
                    finding = DivergenceStatus::NoMajority(no_majority_message(at));
                }
                false
            }
            DivergenceCheck::Diverged { majority: true, at, mine, theirs } => {
                finding = DivergenceStatus::Halt(at, halt_message(me, at, &mine, &theirs));
                false
            }
        });
        finding
    }
}

fn halt_message(me: NodeId, at: Index, mine: &[u8], theirs: &[u8]) -> String {
    let short = |hash: &[u8]| HEXLOWER.encode(&hash[..8]);
    format!(
        "{me} has a different state than the majority of servers after entry {at} of the log: its hash is {}…, theirs is {}…. It stops. If this repeats \
         after a restart, remove its data directory and join it again with `shoal server --join SERVER --replace NODE`",
        short(mine),
        short(theirs)
    )
}

fn no_majority_message(at: Index) -> String {
    format!(
        "servers have different states after entry {at} of the log, and no state has a majority. \
         Take a `shoal snapshot save` from each server, compare them, and remove the wrong server with `shoal node remove`"
    )
}

#[cfg(test)]
mod tests {
    use model::id::Timestamp;
    use state::{
        Command,
        command::{
            Change, CommandV1, CreateJoinToken, FoundCluster, Join, JoinTokenProof, NodeAddresses, NodeFacts, NodeKeys, NodeRole,
            ReportStateHash, SealedBytes,
        },
    };

    use super::*;

    /// A cluster of `servers` that report `hashes` for entry 1,000.
    fn cluster_with_hashes(servers: &[&str], hashes: &[Option<u8>]) -> (State, Vec<NodeId>) {
        let mut state = State::empty();
        let found = FoundCluster {
            at: Timestamp(1),
            cluster: [7; 16],
            ca_certificate: Vec::new(),
            ca_key: SealedBytes(Vec::new()),
            node: facts(servers[0]),
        };
        let mut ask = |command| state.apply(state.index().next(), &Command::V1(command)).expect("a valid command");
        ask(CommandV1::FoundCluster(found));
        let token = CreateJoinToken {
            id: "t".parse().expect("an id"),
            secret_hash: [1; 32],
            role: NodeRole::Server,
            expires_at: Timestamp(9),
            uses: None,
            note: String::new(),
        };
        let Command::V1(create) = Command::user(Timestamp(1), "ann", Change::CreateJoinToken(token));
        ask(create);
        for name in &servers[1..] {
            let admission = Some(JoinTokenProof { token: "t".parse().expect("an id"), secret_hash: [1; 32] });
            ask(CommandV1::Join(Join { at: Timestamp(1), join_token: admission, node: facts(name) }));
        }
        let ids: Vec<NodeId> = state.servers().map(|node| node.id).collect();
        for (offset, (node, hash)) in (1_000..).zip(ids.iter().zip(hashes)) {
            if let Some(hash) = hash {
                let attest = ReportStateHash { node: *node, index: Index(1_000), hash: [*hash; 32] };
                state.apply(Index(offset), &Command::V1(CommandV1::ReportStateHash(attest))).expect("always");
            }
        }
        (state, ids)
    }

    fn facts(name: &str) -> NodeFacts {
        NodeFacts {
            name: name.into(),
            keys: NodeKeys { server: Some([name.as_bytes()[0]; 32]), worker: None },
            addresses: NodeAddresses::default(),
            locality: Default::default(),
            labels: Default::default(),
            memory_bytes: 1,
            cpu_millis: 1,
            release: "0.1.0".into(),
            schema: state::command::SCHEMA,
        }
    }

    /// The result on the last of `servers` with the hash `mine` at entry 1,000.
    fn verify_last_server(servers: &[&str], hashes: &[Option<u8>], mine: u8) -> DivergenceStatus {
        let (state, ids) = cluster_with_hashes(servers, hashes);
        let mut own = OwnCheckpoints::default();
        own.add(Checkpoint { index: 1_000, hash: [mine; 32] });
        own.verify(&state, *ids.last().expect("there is one"), &ids.iter().copied().collect())
    }

    #[test]
    fn halts_when_state_differs_from_majority() {
        let three = ["a", "b", "c"];
        assert_eq!(verify_last_server(&three, &[Some(1), Some(1), None], 1), DivergenceStatus::Agreed(Index(1_000)));
        assert_eq!(verify_last_server(&three, &[Some(1), None, None], 2), DivergenceStatus::Unknown, "one other is not most of three");
        let DivergenceStatus::Halt(Index(1_000), sentence) = verify_last_server(&three, &[Some(1), Some(1), None], 2) else {
            panic!("it differs from two of three")
        };
        assert!(sentence.contains("after entry 1000 of the log") && sentence.contains("--replace"), "{sentence}");
        assert!(
            matches!(verify_last_server(&["a", "b"], &[Some(1), None], 2), DivergenceStatus::NoMajority(_)),
            "two servers have no majority"
        );
        assert!(matches!(verify_last_server(&three, &[Some(1), Some(2), None], 3), DivergenceStatus::NoMajority(_)));
    }

    #[test]
    fn drops_verified_checkpoints() {
        let (state, ids) = cluster_with_hashes(&["a", "b", "c"], &[Some(1), Some(1), None]);
        let voters = ids.iter().copied().collect();
        let mut own = OwnCheckpoints::default();
        (1..=10).for_each(|number| own.add(Checkpoint { index: number * 1_000, hash: [1; 32] }));
        assert_eq!(own.0.len(), CHECKPOINTS_KEPT);
        own.0.insert(Index(1_000), [1; 32]);
        assert_eq!(own.verify(&state, ids[2], &voters), DivergenceStatus::Agreed(Index(1_000)));
        assert!(!own.0.contains_key(&Index(1_000)) && own.has_unverified());
    }

    #[test]
    fn checkpoint_intervals_match() {
        assert_eq!(consensus::limits::CHECKPOINT_ENTRIES, state::limits::CHECKPOINT_EVERY);
    }
}
