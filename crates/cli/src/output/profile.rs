//! Adds the samples of a profile, and shows them as a table or as folded stacks. Pure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use api::v1::ProfileStack;
use model::id::RevisionNumber;

use super::{sanitize::sanitize_line, table::Table};

#[derive(Debug, Default)]
pub struct Profile(BTreeMap<RevisionNumber, Stacks>);

/// The samples of one revision.
#[derive(Debug, Default)]
struct Stacks {
    compiled: BTreeMap<Vec<String>, u64>,
    script: BTreeMap<Vec<String>, u64>,
}

impl Profile {
    pub fn add(&mut self, stacks: Vec<ProfileStack>) {
        for ProfileStack { revision, script, functions, samples } in stacks {
            let stacks = self.0.entry(revision).or_default();
            *if script { &mut stacks.script } else { &mut stacks.compiled }.entry(functions).or_default() += samples;
        }
    }

    /// Script stacks replace the interpreter stacks. Samples without a script stack are shown as `(not attributed)`.
    fn stacks(&self) -> impl Iterator<Item = (RevisionNumber, &[String], u64)> {
        static UNATTRIBUTED: LazyLock<[String; 1]> = LazyLock::new(|| ["(not attributed)".to_owned()]);
        self.0.iter().flat_map(|(revision, Stacks { compiled, script })| {
            let shown = if script.is_empty() { compiled } else { script };
            let rest = compiled.values().sum::<u64>().saturating_sub(shown.values().sum());
            let shown = shown.iter().map(|(functions, samples)| (*revision, functions.as_slice(), *samples));
            shown.chain((rest > 0).then(|| (*revision, UNATTRIBUTED.as_slice(), rest)))
        })
    }

    pub fn samples(&self) -> u64 {
        self.stacks().map(|(_, _, samples)| samples).sum()
    }

    pub fn has_names(&self) -> bool {
        self.stacks().flat_map(|(_, functions, _)| functions).any(|name| !name.starts_with("wasm-function["))
    }

    /// SELF is the time in a function itself, and TOTAL includes the functions that it calls.
    pub fn hottest(&self, count: usize) -> Table {
        let mut times: BTreeMap<(RevisionNumber, &String), (u64, u64)> = BTreeMap::new();
        for (revision, functions, samples) in self.stacks() {
            // A recursive function counts once.
            for function in functions.iter().collect::<BTreeSet<_>>() {
                let (own, total) = times.entry((revision, function)).or_default();
                *own += if functions.last() == Some(function) { samples } else { 0 };
                *total += samples;
            }
        }
        let mut times = Vec::from_iter(times);
        times.sort_by_key(|(_, time)| Reverse(*time));
        let all = self.samples() as f64;
        let share = |samples: u64| format!("{:.1}%", samples as f64 * 100.0 / all);
        let mut table = Table::new(["SELF", "TOTAL", "REVISION", "FUNCTION"]);
        for ((revision, function), (own, total)) in times.into_iter().take(count) {
            table.row([share(own), share(total), revision.to_string(), sanitize_line(function)]);
        }
        table
    }

    /// A line for each stack, as in `r1;main;parse 30`.
    pub fn folded(&self) -> String {
        let line = |(revision, functions, samples): (RevisionNumber, &[String], u64)| {
            let functions: Vec<_> = functions.iter().map(|name| sanitize_line(name).replace(';', ",")).collect();
            format!("{revision};{} {samples}\n", functions.join(";"))
        };
        self.stacks().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(stacks: &[(u64, bool, &str, u64)]) -> Profile {
        let stack = |&(revision, script, functions, samples): &(u64, bool, &str, u64)| {
            let functions = functions.split('>').map(str::to_owned).collect();
            ProfileStack { revision: RevisionNumber(revision), script, functions, samples }
        };
        let mut profile = Profile::default();
        profile.add(stacks.iter().map(stack).collect());
        profile
    }

    #[test]
    fn a_recursive_function_counts_once() {
        let profile = profile(&[(1, false, "main>walk>walk", 2), (1, false, "main", 1), (1, false, "main>walk>walk", 1)]);
        let rows: Vec<_> = profile.hottest(9).render(None).lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" ")).collect();
        assert_eq!(rows, ["SELF TOTAL REVISION FUNCTION", "75.0% 75.0% r1 walk", "25.0% 100.0% r1 main"]);
    }

    #[test]
    fn a_script_hides_only_its_own_interpreter() {
        let profile = profile(&[(1, false, "sum<[u8; 4]", 2), (2, false, "wasm-function[7]", 5), (2, true, "serve>render", 4)]);
        assert_eq!(profile.folded(), "r1;sum<[u8, 4] 2\nr2;serve;render 4\nr2;(not attributed) 1\n");
        assert!(profile.has_names() && !self::profile(&[(1, false, "wasm-function[7]", 1)]).has_names());
    }
}
