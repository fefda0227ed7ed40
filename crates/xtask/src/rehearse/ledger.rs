//! Compares the orders that clients saw acknowledged with what the Store holds. Pure.
//!
//! An order is sent once. The API adds 1 to its key in `orders` and publishes it; the consumer adds 1 to `ORDER/EVENT` in `shipped`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde_json::Value;

/// The contents of the two buckets.
#[derive(Debug, Default)]
pub struct Books {
    /// How often the write of each order was applied.
    pub orders: BTreeMap<String, u64>,
    /// For each order, how often each of its messages was handled.
    pub shipped: BTreeMap<String, Vec<u64>>,
}

impl Books {
    /// From the items of `shoal store ls --values`.
    pub fn parse(orders: &[Value], shipped: &[Value]) -> Result<Self> {
        let mut books = Self { orders: orders.iter().map(counter).collect::<Result<_>>()?, ..Self::default() };
        for item in shipped {
            let (key, count) = counter(item)?;
            let (order, _event) = key.split_once('/').with_context(|| format!("the key `{key}` names no event"))?;
            books.shipped.entry(order.to_owned()).or_default().push(count);
        }
        Ok(books)
    }

    /// Every order that left a trace.
    pub fn ids(&self) -> BTreeSet<&String> {
        self.orders.keys().chain(self.shipped.keys()).collect()
    }
}

fn counter(item: &Value) -> Result<(String, u64)> {
    let count = item["value"].as_str().and_then(|value| value.parse().ok());
    item["key"].as_str().map(str::to_owned).zip(count).with_context(|| format!("{item} is no counter"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// Acknowledged, and not in the Store.
    LostWrite,
    /// Acknowledged, and never handled.
    LostMessage,
    /// One write was applied twice.
    DoubledWrite,
    /// One publication became two messages.
    DoubledMessage,
    /// One message was handled twice, as a Queue may when a node or a leader goes.
    Redelivered,
}

/// Findings with the id of their order.
pub type Findings = BTreeSet<(Finding, String)>;

/// An order that was not acknowledged may be there or not, but never twice.
pub fn audit(acknowledged: &[String], books: &Books) -> Findings {
    let mut findings = Findings::new();
    let mut find = |is_found: bool, finding, id: &String| is_found && findings.insert((finding, id.clone()));
    for id in acknowledged {
        find(!books.orders.contains_key(id), Finding::LostWrite, id);
        find(!books.shipped.contains_key(id), Finding::LostMessage, id);
    }
    for (id, count) in &books.orders {
        find(*count > 1, Finding::DoubledWrite, id);
    }
    for (id, messages) in &books.shipped {
        find(messages.len() > 1, Finding::DoubledMessage, id);
        find(messages.iter().any(|count| *count > 1), Finding::Redelivered, id);
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Finding::*, *};

    fn items(counters: &[(&str, u64)]) -> Vec<Value> {
        counters.iter().map(|(key, count)| json!({"key": key, "value": count.to_string()})).collect()
    }

    #[track_caller]
    fn check(acknowledged: &[&str], orders: &[(&str, u64)], shipped: &[(&str, u64)], expected: &[Finding]) {
        let books = Books::parse(&items(orders), &items(shipped)).unwrap();
        let found = audit(&acknowledged.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>(), &books);
        assert_eq!(found.into_iter().map(|(finding, _)| finding).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn acknowledged_orders_are_there_exactly_once() {
        check(&["a"], &[("a", 1)], &[("a/1", 1)], &[]);
        check(&["a"], &[("b", 1)], &[("a/1", 1)], &[LostWrite]);
        check(&["a"], &[("a", 1)], &[("ab/1", 1)], &[LostMessage]);
        check(&["a"], &[("a", 2)], &[("a/1", 1)], &[DoubledWrite]);
        check(&["a"], &[("a", 1)], &[("a/1", 1), ("a/2", 1)], &[DoubledMessage]);
        check(&["a"], &[("a", 1)], &[("a/1", 2)], &[Redelivered]);
    }

    #[test]
    fn other_orders_are_there_at_most_once() {
        check(&[], &[("a", 1)], &[], &[]);
        check(&[], &[("a", 2)], &[("a/1", 1), ("a/2", 1)], &[DoubledWrite, DoubledMessage]);
    }

    #[test]
    fn a_damaged_value_is_an_error() {
        assert!(Books::parse(&[json!({"key": "a", "valueBase64": "/w=="})], &[]).is_err());
    }
}
