//! The records of machines that are being added or removed.
//!
//! A record is a join token whose secret nobody has, with a note such as `autoscale: adding auto-3f9c2a1b`. Tokens are
//! replicated and audited, only admins can write them, and a restored backup has neither them nor the nodes. The token
//! with which a machine joins is a second one, because it must expire long before the record may.

use std::collections::BTreeMap;

use api::v1::{CapacityNode, CapacityView, JoinTokenView, NodeAvailability};
use model::machine_name;

/// What a token of the loop is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The machine joins with it.
    Join,
    Adding,
    Removing,
}

impl Purpose {
    fn prefix(self) -> &'static str {
        match self {
            Self::Join => "autoscale: token of ",
            Self::Adding => "autoscale: adding ",
            Self::Removing => "autoscale: removing ",
        }
    }

    pub fn note(self, machine: &str) -> String {
        format!("{}{machine}", self.prefix())
    }

    /// The purpose and the machine of a token. Only generated names reach a command.
    pub fn of(token: &JoinTokenView) -> Option<(Self, &str)> {
        let read = |purpose: Self| Some((purpose, token.note.strip_prefix(purpose.prefix())?));
        [Self::Join, Self::Adding, Self::Removing].into_iter().find_map(read).filter(|(_, name)| machine_name::is_autoscaled(name))
    }
}

/// What happens to a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Add(Token),
    Remove,
}

/// The token with which a machine joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Token {
    Valid,
    Used,
    /// Expired or revoked.
    Gone,
}

/// The cluster at one moment.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub capacity: CapacityView,
    /// By machine.
    pub changes: BTreeMap<String, Change>,
    tokens: Vec<JoinTokenView>,
}

impl Snapshot {
    /// `tokens` must be read before `capacity`: then a machine that joins meanwhile is in at least one of them.
    pub fn new(mut tokens: Vec<JoinTokenView>, capacity: CapacityView) -> Self {
        tokens.retain(|token| Purpose::of(token).is_some());
        let token_of = |name: &str| match tokens.iter().find(|token| Purpose::of(token) == Some((Purpose::Join, name))) {
            Some(token) if token.uses_left == Some(0) => Token::Used,
            Some(_) => Token::Valid,
            None => Token::Gone,
        };
        let change = |(purpose, name): (Purpose, &str)| match purpose {
            Purpose::Join => None,
            Purpose::Adding => Some((name.to_owned(), Change::Add(token_of(name)))),
            Purpose::Removing => Some((name.to_owned(), Change::Remove)),
        };
        let changes = tokens.iter().filter_map(Purpose::of).filter_map(change).collect();
        Self { capacity, changes, tokens }
    }

    pub fn node(&self, name: &str) -> Option<&CapacityNode> {
        self.capacity.nodes.iter().find(|node| node.name == name)
    }

    /// The ids of all tokens about the machine `name`, its records last.
    pub fn token_ids(&self, name: &str) -> Vec<String> {
        let mut tokens: Vec<_> = self.tokens.iter().filter(|token| Purpose::of(token).is_some_and(|(_, of)| of == name)).collect();
        tokens.sort_by_key(|token| Purpose::of(token) != Some((Purpose::Join, name)));
        tokens.into_iter().map(|token| token.id.clone()).collect()
    }

    /// What counts for `--max`: every node with a worker, and every machine that may exist without being one.
    pub fn machines(&self) -> u32 {
        (self.capacity.nodes.len() + self.changes.keys().filter(|name| self.node(name).is_none()).count()) as u32
    }

    /// What counts for `--min`: the nodes that run instances and go on doing so.
    pub fn usable(&self) -> u32 {
        let stays = |node: &&CapacityNode| node.availability != NodeAvailability::Drained;
        self.capacity.nodes.iter().filter(stays).filter(|node| !node.silent).count() as u32
    }

    /// Whether a machine that was ordered can still join.
    pub(super) fn is_ordering(&self) -> bool {
        self.changes.iter().any(|(name, change)| *change == Change::Add(Token::Valid) && self.node(name).is_none())
    }

    /// The nodes whose removal has begun.
    pub(super) fn leaving(&self) -> impl Iterator<Item = &CapacityNode> {
        self.capacity.nodes.iter().filter(|node| self.changes.get(&node.name) == Some(&Change::Remove))
    }

    /// Whether a change that was decided on `earlier`, and recorded with the tokens `own`, may begin: nobody has begun or
    /// finished another one since. Of two loops that record at the same time, at least one sees the other.
    pub fn follows_only(&self, earlier: &Self, own: &[String]) -> bool {
        let is_known = |token: &JoinTokenView| own.contains(&token.id) || earlier.tokens.iter().any(|known| known.id == token.id);
        let is_same = |node: &CapacityNode| earlier.node(&node.name).is_some_and(|known| known.availability == node.availability);
        let nodes = &self.capacity.nodes;
        self.tokens.iter().all(is_known) && nodes.len() == earlier.capacity.nodes.len() && nodes.iter().all(is_same)
    }
}
