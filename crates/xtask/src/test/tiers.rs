//! Divides the tests into the quick tier and the remaining tests. Every test is in exactly one of the two.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// What `cargo xtask test` runs.
    Quick,
    /// What `cargo xtask test --all` adds.
    Remaining,
}

/// A test of a built program.
#[derive(Debug)]
pub struct Test {
    /// The path of the program's main source file, relative to the repository.
    pub source: String,
    pub name: String,
}

/// The tier of the tests whose source and name start with these prefixes.
struct Rule {
    source: &'static str,
    name: &'static str,
    tier: Tier,
}

/// The first matching rule decides. A test without a rule is in the quick tier.
const RULES: &[Rule] = &[
    // Deploying, balancing, autoscaling, Stores and the tutorial.
    quick("tests/cluster/tests/serving/", "walk::"),
    quick("tests/cluster/tests/serving/", "balancing::"),
    quick("tests/cluster/tests/serving/", "full_instances::requests_that_wait_for_a_sandbox_go_to_new_instances"),
    quick("tests/cluster/tests/serving/", "data::queues::lag_scales_a_consumer_from_zero_and_back::embedded"),
    quick("tests/cluster/tests/serving/", "data::stores::a_write_through_one_node_is_read_and_watched_through_another::embedded"),
    quick("tests/cluster/tests/serving/", "manual::tutorial::"),
    // Raft failover.
    quick("tests/cluster/tests/chaos/", "serves_during_node_loss_and_rejoins_at_new_addresses"),
    // The data directories and backups of earlier releases.
    quick("tests/cluster/tests/surviving/", "released_data::"),
    remaining("tests/cluster/tests/", ""),
    quick("crates/simulation/tests/", "few_seeds::"),
    remaining("crates/simulation/tests/", ""),
];

/// The sample guests that the quick tier builds. A test that asks for another guest fails, even if that guest exists.
pub const QUICK_GUESTS: &[&str] = &[
    "caller",
    "crash",
    "echo",
    "files",
    "hello",
    "hello-p3",
    "hostile",
    "hostile-p3",
    "keeper",
    "lean",
    "listener",
    "notes",
    "orders",
    "outputs",
    "reader",
    "settings",
    "slow",
    "sockets",
    "spin",
    "task",
    "task-p3",
];

const fn quick(source: &'static str, name: &'static str) -> Rule {
    Rule { source, name, tier: Tier::Quick }
}

const fn remaining(source: &'static str, name: &'static str) -> Rule {
    Rule { source, name, tier: Tier::Remaining }
}

/// The division of all tests.
#[derive(Debug)]
pub struct Tiers<'a> {
    /// Runners select by name in all programs, so tests with equal names are always in the same tier.
    remaining_names: BTreeSet<&'a str>,
    tests: &'a [Test],
}

impl<'a> Tiers<'a> {
    /// # Errors
    /// A rule decides about no test. Otherwise, renaming a test would silently remove its subject from the quick tier.
    pub fn of(tests: &'a [Test]) -> Result<Self> {
        Self::with_rules(tests, RULES)
    }

    fn with_rules(tests: &'a [Test], rules: &[Rule]) -> Result<Self> {
        let mut used = vec![false; rules.len()];
        let mut remaining_names = BTreeSet::new();
        for test in tests {
            let Some(index) = rules.iter().position(|rule| rule.matches(test)) else { continue };
            used[index] = true;
            if rules[index].tier == Tier::Remaining {
                remaining_names.insert(test.name.as_str());
            }
        }
        for (rule, is_used) in rules.iter().zip(used) {
            ensure!(is_used, "no test in {} starts with `{}`: correct the rule in {}", rule.source, rule.name, file!());
        }
        Ok(Self { remaining_names, tests })
    }

    /// The arguments that select `tier`, in `cargo test` and in nextest. They name every test, because nextest does not apply `--skip`
    /// if `--exact` has no names.
    pub fn filter(&self, tier: Tier) -> Vec<&'a str> {
        ["--", "--exact"].into_iter().chain(self.names(tier)).collect()
    }

    pub fn count(&self, tier: Tier) -> usize {
        self.names(tier).count()
    }

    fn names(&self, tier: Tier) -> impl Iterator<Item = &'a str> {
        let names = self.tests.iter().map(|test| test.name.as_str());
        names.filter(move |name| self.remaining_names.contains(name) == (tier == Tier::Remaining))
    }
}

impl Rule {
    fn matches(&self, test: &Test) -> bool {
        test.source.starts_with(self.source) && test.name.starts_with(self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_RULES: [Rule; 2] = [quick("cluster/", "walk::"), remaining("cluster/", "")];

    fn tests(lines: &[&str]) -> Vec<Test> {
        let parts = lines.iter().map(|line| line.split_once(' ').unwrap());
        parts.map(|(source, name)| Test { source: source.into(), name: name.into() }).collect()
    }

    #[test]
    fn every_test_is_in_exactly_one_tier_without_a_rule_of_its_own() {
        let tests = tests(&["cluster/a walk::serves", "cluster/a cron::calls", "cluster/new added", "crates/new added_too"]);
        let tiers = Tiers::with_rules(&tests, &SAMPLE_RULES).unwrap();
        assert_eq!([Tier::Quick, Tier::Remaining].map(|tier| tiers.count(tier)), [2, 2]);
        assert_eq!(tiers.filter(Tier::Quick).join(" "), "-- --exact walk::serves added_too");
        assert_eq!(tiers.filter(Tier::Remaining).join(" "), "-- --exact cron::calls added");
    }

    #[test]
    fn counts_tests_with_equal_names_as_the_runner_selects_them() {
        let tests = tests(&["cluster/a walk::serves", "cluster/a cron::calls", "crates/a cron::calls"]);
        let tiers = Tiers::with_rules(&tests, &SAMPLE_RULES).unwrap();
        assert_eq!([Tier::Quick, Tier::Remaining].map(|tier| tiers.count(tier)), [1, 2]);
    }

    #[test]
    fn a_renamed_test_does_not_leave_the_quick_tier_silently() {
        let error = Tiers::with_rules(&tests(&["cluster/a stroll::serves"]), &SAMPLE_RULES).unwrap_err();
        assert_eq!(error.to_string(), "no test in cluster/ starts with `walk::`: correct the rule in crates/xtask/src/test/tiers.rs");
    }
}
