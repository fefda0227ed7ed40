//! What a run of the tests comes to: the counts of either runner, and the slowest, flaky and skipped tests.

use std::collections::{BTreeMap, BTreeSet};

/// How many of the slowest tests are listed.
const SLOWEST_COUNT: usize = 20;

#[derive(Debug, Default)]
pub struct Report {
    /// With the skipped ones, which a runner takes for passed.
    pub passed: u32,
    failed: u32,
    flaky: BTreeSet<String>,
    /// The duration of each test that passed. Only nextest reports durations.
    seconds: BTreeMap<String, f64>,
    /// Test and reason.
    skips: BTreeSet<(String, String)>,
}

impl Report {
    /// Reads a line of `cargo test` or of nextest.
    pub fn add_output(&mut self, line: &str) {
        // nextest indents its status words to one column, and the output of a test to another.
        if line.trim_start().starts_with("FLAKY ") {
            let words: Vec<&str> = line.split_whitespace().collect();
            self.flaky.insert(words[words.len().saturating_sub(2)..].join(" "));
        }
        self.seconds.extend(parse_duration(line));
        let Some(rest) = line.strip_prefix("test result: ").or_else(|| line.strip_prefix("     Summary [")) else { return };
        let counts = rest.split(['.', ';', ',', ':', '(']).filter_map(|part| part.trim().split_once(' '));
        for (number, what) in counts.filter_map(|(number, what)| Some((number.parse::<u32>().ok()?, what))) {
            match what {
                "passed" => self.passed += number,
                "failed" | "exec failed" | "timed out" => self.failed += number,
                _ => {}
            }
        }
    }

    /// Reads the lines that `test_support::skip` wrote.
    pub fn add_skips(&mut self, lines: &str) {
        self.skips.extend(lines.lines().filter_map(|line| line.split_once(": ")).map(|(test, why)| (test.to_owned(), why.to_owned())));
    }

    /// The skips whose reason contains no line of `allowed`.
    pub fn unlisted_skips(&self, allowed: &str) -> Vec<String> {
        let listed = || allowed.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        self.skips.iter().filter(|(_, why)| !listed().any(|part| why.contains(part))).map(|(test, why)| format!("{test}: {why}")).collect()
    }

    /// A paragraph that lists the slowest tests. It is empty if it would list every test.
    pub fn slowest(&self) -> String {
        if self.seconds.len() <= SLOWEST_COUNT {
            return String::new();
        }
        let mut tests: Vec<_> = self.seconds.iter().collect();
        tests.sort_by(|first, second| second.1.total_cmp(first.1));
        let lines: String = tests[..SLOWEST_COUNT].iter().map(|(test, seconds)| format!("{seconds:>7.1} s  {test}\n")).collect();
        format!("the {SLOWEST_COUNT} slowest tests:\n{lines}\n")
    }

    pub fn summary(&self) -> String {
        let mut lines: Vec<String> = self.skips.iter().map(|(test, why)| format!("skipped {test}: {why}")).collect();
        lines.extend(self.flaky.iter().map(|test| format!("flaky {test}: it passed only when it was repeated")));
        let skipped = self.skips.iter().map(|(test, _)| test).collect::<BTreeSet<_>>().len();
        let passed = (self.passed as usize).saturating_sub(skipped);
        lines.push(format!("{passed} passed, {} failed, {skipped} skipped, {} flaky", self.failed, self.flaky.len()));
        lines.join("\n")
    }
}

/// Reads a line of nextest such as `PASS [   0.304s] (4/9) gateway table::finds`. `LEAK` is a pass with a lingering child process.
fn parse_duration(line: &str) -> Option<(String, f64)> {
    let (_, rest) = line.split_once(" [").filter(|(status, _)| status.ends_with(" PASS") || status.ends_with(" LEAK"))?;
    let (seconds, rest) = rest.split_once("s] ")?;
    let test = rest.split_once(") ").map_or(rest, |(_counter, test)| test);
    Some((test.to_owned(), seconds.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(output: &[&str], skips: &str) -> Report {
        let mut report = Report::default();
        output.iter().for_each(|line| report.add_output(line));
        report.add_skips(skips);
        report
    }

    #[test]
    fn sums_up_the_programs_of_cargo() {
        let output = [
            "running 3 tests",
            "test result: ok. 31 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.02s",
            "test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 5 filtered out; finished in 1.10s",
        ];
        assert_eq!(report(&output, "").summary(), "33 passed, 3 failed, 0 skipped, 0 flaky");
    }

    #[test]
    fn tells_flaky_from_broken() {
        let output = [
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 5 filtered out; finished in 1.10s",
            "     Summary [  61.204s] 9 tests run: 6 passed (1 slow, 1 flaky), 2 failed, 1 timed out, 40 skipped",
            "   FLAKY 2/2 [   0.304s] (4/9) gateway table::finds",
        ];
        let expected = "flaky gateway table::finds: it passed only when it was repeated\n6 passed, 3 failed, 0 skipped, 1 flaky";
        assert_eq!(report(&output, "").summary(), expected);
    }

    #[test]
    fn lists_the_twenty_slowest_tests_once_each() {
        let mut output: Vec<String> =
            (1..=20).map(|number| format!("        PASS [{number:>4}.000s] ({number:>2}/22) api t{number}")).collect();
        let slowest = |output: &[String]| report(&output.iter().map(String::as_str).collect::<Vec<_>>(), "").slowest();
        assert_eq!(slowest(&output), "");
        output.extend(
            [
                "        SLOW [> 60.000s] (─────) cluster-tests::nodes joins",
                "        PASS [  61.250s] (21/22) cluster-tests::nodes joins",
                "  TRY 2 PASS [  30.000s] (22/22) gateway finds",
                "        SLOW [  61.250s] (21/22) cluster-tests::nodes joins",
            ]
            .map(str::to_owned),
        );
        let list = slowest(&output);
        assert!(
            list.starts_with("the 20 slowest tests:\n   61.2 s  cluster-tests::nodes joins\n   30.0 s  gateway finds\n   20.0 s"),
            "{list}"
        );
        assert!(list.ends_with("    3.0 s  api t3\n\n"), "{list}");
    }

    #[test]
    fn counts_a_skipped_test_once_and_allows_only_listed_reasons() {
        let report = report(&["test result: ok. 3 passed; 0 failed"], "all: go is not built\nall: there is no postgres\n");
        assert!(report.summary().ends_with("\n2 passed, 0 failed, 1 skipped, 0 flaky"));
        assert_eq!(report.unlisted_skips("# there is no\n\nis not built\n"), ["all: there is no postgres"]);
    }
}
