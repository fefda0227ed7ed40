//! What a sandbox printed and which servers it could reach while its program started.

use std::collections::{BTreeMap, VecDeque};

use super::limits::{DESTINATIONS_MAX, ERROR_LINES_MAX};

/// A call that the egress rules deny is not recorded, because it would fail the same way at every start.
#[derive(Debug, Clone, Default)]
pub(crate) struct StartRecord {
    /// Whether each name was resolved, and each `HOST:PORT` connected, at least once.
    destinations: BTreeMap<String, bool>,
    pub(crate) has_http_call: bool,
    /// HTTP requests that still wait for a response, or that the guest has cancelled.
    pub(crate) unanswered_http_calls: u64,
    /// An HTTP request got no complete response, or a status that asks for a retry.
    pub(crate) has_failed_http_call: bool,
    stdout: VecDeque<String>,
    stderr: VecDeque<String>,
}

impl StartRecord {
    /// A lookup or a connection begins. It counts as failed until it succeeds, since a guest may give up at its own timeout.
    pub(crate) fn attempted(&mut self, destination: String) {
        if self.destinations.len() < DESTINATIONS_MAX {
            self.destinations.entry(destination).or_default();
        }
    }

    pub(crate) fn reached(&mut self, destination: &str) {
        if let Some(is_reached) = self.destinations.get_mut(destination) {
            *is_reached = true;
        }
    }

    /// A destination for which every attempt has failed.
    pub(crate) fn unreachable(&self) -> Option<&str> {
        self.destinations.iter().find(|(_, is_reached)| !**is_reached).map(|(destination, _)| destination.as_str())
    }

    pub(super) fn has_used_network(&self) -> bool {
        self.has_http_call || !self.destinations.is_empty()
    }

    pub(crate) fn printed(&mut self, line: &str, is_stderr: bool) {
        let line = &without_colors(line);
        let lines = if is_stderr { &mut self.stderr } else { &mut self.stdout };
        if line.starts_with("Traceback (") || line.starts_with("panic: ") {
            lines.clear();
        }
        if is_message(line) {
            if lines.len() == ERROR_LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(line.clone());
        }
    }

    /// The last messages of the program, preferably from standard error.
    pub(super) fn into_output(self) -> Vec<String> {
        Vec::from(if self.stderr.is_empty() { self.stdout } else { self.stderr })
    }
}

/// Removes the ANSI sequences that set colors, which some loggers write even to a file.
fn without_colors(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next().unwrap_or_default();
    let after_color =
        |part| str::trim_start_matches(part, |next: char| next.is_ascii_digit() || next == ';').strip_prefix('m').unwrap_or(part);
    std::iter::once(first).chain(parts.map(after_color)).collect()
}

/// False for the lines of a stack trace of JavaScript, Python or Go.
fn is_message(line: &str) -> bool {
    let is_go_frame = line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '));
    let is_trace = [" ", "\t", "Traceback (", "goroutine ", "created by "].iter().any(|start| line.starts_with(start));
    line.contains(char::is_alphabetic) && !is_go_frame && !is_trace
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_is_the_error_without_its_stack_trace() {
        for (stderr, expected) in [
            ("Error: no key\n    at main (a.js:1) {\n  code: 1\n}", "Error: no key"),
            ("warning: old\nTraceback (most recent call last):\n  File \"a.py\"\nKeyError: 'KEY'", "KeyError: 'KEY'"),
            ("panic: no key (KEY)\n\ngoroutine 6 [running]:\nmain.(*A).f({0x1, 0x2})\n\ta.go:3\ncreated by x", "panic: no key (KEY)"),
            ("a\nb\nc\nd", "b|c|d"),
            ("\x1b[1;31mERROR\x1b[39m no key\n\x1b[90m    at main (a.js:1)\x1b[0m", "ERROR no key"),
            ("", "starting"),
        ] {
            let mut record = StartRecord::default();
            record.printed("starting", false);
            stderr.lines().for_each(|line| record.printed(line, true));
            assert_eq!(record.into_output().join("|"), expected);
        }
    }

    #[test]
    fn one_success_makes_a_destination_reachable() {
        let mut record = StartRecord::default();
        record.attempted("db:5432".to_owned());
        assert_eq!(record.unreachable(), Some("db:5432"));
        record.reached("db:5432");
        record.attempted("db:5432".to_owned());
        assert_eq!(record.unreachable(), None);
        record.attempted("cache:5432".to_owned());
        assert_eq!(record.unreachable(), Some("cache:5432"));
    }
}
