//! What the clients of the bank have been told, and the checks of later answers against it.

use std::collections::{BTreeMap, BTreeSet};

pub const ACCOUNTS: u64 = 16;
pub const BALANCE: i64 = 1_000;

/// The database numbers its transfers from 1, in the order of their commits.
pub type Position = u64;

/// The ID of a transfer, which determines its accounts and its amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transfer(pub u64);

/// The result of one read.
#[derive(Debug, Clone, Default)]
pub struct Statement {
    pub balances: Vec<i64>,
    /// The number of all transfers.
    pub count: u64,
    /// The requested part of the transfers.
    pub transfers: BTreeMap<Position, Transfer>,
}

/// Every transfer that was acknowledged or read.
#[derive(Default)]
pub struct Ledger(BTreeMap<Position, Transfer>);

impl Transfer {
    pub fn payer(self) -> u64 {
        self.0 % ACCOUNTS
    }

    pub fn payee(self) -> u64 {
        self.0 / ACCOUNTS % ACCOUNTS
    }

    pub fn amount(self) -> i64 {
        1 + (self.0 % 97) as i64
    }
}

impl Ledger {
    /// A read that starts now must have all transfers up to this position.
    pub fn last(&self) -> Position {
        self.0.last_key_value().map_or(0, |(position, _)| *position)
    }

    pub fn record(&mut self, position: Position, transfer: Transfer) -> Result<(), String> {
        let known = *self.0.entry(position).or_insert(transfer);
        if known == transfer { Ok(()) } else { Err(format!("lost: position {position} had {known:?}, and now has {transfer:?}")) }
    }

    /// `required` is [`Self::last`] at the start of the read.
    pub fn check_read(&mut self, required: Position, statement: &Statement) -> Result<(), String> {
        let sum: i64 = statement.balances.iter().sum();
        if sum != ACCOUNTS as i64 * BALANCE {
            return Err(format!("corrupt: the balances add up to {sum}"));
        }
        if statement.count < required {
            return Err(format!("stale: a read has {} of {required} transfers", statement.count));
        }
        statement.transfers.iter().try_for_each(|(position, transfer)| self.record(*position, *transfer))
    }
}

impl Statement {
    /// Checks a statement that has all transfers.
    pub fn check_complete(&self) -> Result<(), String> {
        if !self.transfers.keys().copied().eq(1..=self.count) {
            return Err(format!("corrupt: the positions are not 1 to {}", self.count));
        }
        let (mut seen, mut balances) = (BTreeSet::new(), vec![BALANCE; ACCOUNTS as usize]);
        for transfer in self.transfers.values() {
            if !seen.insert(transfer) {
                return Err(format!("repeated: {transfer:?}"));
            }
            balances[transfer.payer() as usize] -= transfer.amount();
            balances[transfer.payee() as usize] += transfer.amount();
        }
        if balances == self.balances { Ok(()) } else { Err(format!("corrupt: the transfers give {balances:?}, not {:?}", self.balances)) }
    }
}

#[test]
fn finds_lost_stale_repeated_and_partial_transfers() {
    // Transfer 1 moves 2 from account 1 to account 0. Transfers 0 and 17 change no balance.
    for (ids, changes, expected) in [
        (&[0, 1][..], [2, -2], None),
        (&[0, 1, 17], [2, -2], None),
        (&[0], [0, 0], Some("stale")),
        (&[0, 17], [0, 0], Some("lost")),
        (&[0, 1, 0], [2, -2], Some("repeated")),
        (&[0, 1], [0, -2], Some("corrupt")),
        (&[0, 1], [0, 0], Some("corrupt")),
    ] {
        let mut ledger = Ledger::default();
        ledger.record(2, Transfer(1)).unwrap();
        let balances = changes.into_iter().chain([0; ACCOUNTS as usize - 2]).map(|change| BALANCE + change).collect();
        let statement = Statement { balances, count: ids.len() as u64, transfers: (1..).zip(ids.iter().map(|id| Transfer(*id))).collect() };
        let error = ledger.check_read(ledger.last(), &statement).and_then(|()| statement.check_complete()).err();
        assert_eq!(error.as_deref().and_then(|error| error.split(':').next()), expected, "{ids:?}, {changes:?}");
    }
}
