//! Splits the streams into lines, and drops what a hollow node need not parse. Owns the knowledge of how the servers write their JSON; must
//! never keep more of a line than it returns.

/// The start of an app in an assignment line. Strings cannot contain it, and the apps of hollow nodes have no map with this key.
const APP: &[u8] = br#"{"app":""#;

/// Follows the name of an app that has no instance on the node.
const NO_PROGRAMS: &[u8] = br#"","programs":[]"#;

/// The fields of an endpoint line before its first list are shorter than this.
const HEAD_BYTES_MAX: usize = 256;

/// Positions that are tested at once, in a loop that the compiler turns into vector instructions.
const BLOCK_BYTES: usize = 32;

/// What is kept of each line. The result is JSON of the same type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    Everything,
    /// Of an assignment: the apps with programs, those that the node holds, and the last one.
    OwnApps,
    /// The fields before the first list.
    Head,
}

/// The lines of one stream.
#[derive(Debug)]
pub struct Lines {
    keep: Keep,
    line: Vec<u8>,
    /// The bytes of `line` before this position are kept.
    decided: usize,
}

impl Lines {
    pub fn new(keep: Keep) -> Self {
        Self { keep, line: Vec::new(), decided: 0 }
    }

    /// Takes `bytes` up to the end of a line, and returns that line unless it is empty. `holds` tells whether the node has instances of an app.
    pub fn next(&mut self, bytes: &mut &[u8], holds: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
        let end = find(bytes, b"\n");
        self.extend(&bytes[..end.unwrap_or(bytes.len())], &holds);
        *bytes = &bytes[end.map_or(bytes.len(), |end| end + 1)..];
        end.map(|_| self.finish()).filter(|line| !line.is_empty())
    }

    fn extend(&mut self, bytes: &[u8], holds: &impl Fn(&[u8]) -> bool) {
        let room = if self.keep == Keep::Head { HEAD_BYTES_MAX - self.line.len() } else { bytes.len() };
        self.line.extend_from_slice(&bytes[..room.min(bytes.len())]);
        if self.keep == Keep::OwnApps {
            self.drop_other_apps(holds);
        }
    }

    /// An app is judged when the next one begins, so it goes with its comma.
    fn drop_other_apps(&mut self, holds: &impl Fn(&[u8]) -> bool) {
        let mut start = self.decided;
        while let Some(length) = self.line.get(start + 1..).and_then(|rest| find(rest, APP)) {
            let end = start + 1 + length;
            let is_other = self.line[start..end].strip_prefix(APP).is_some_and(|app| {
                let (name, rest) = app.split_at(app.iter().position(|byte| *byte == b'"').unwrap_or_default());
                rest.starts_with(NO_PROGRAMS) && !holds(name)
            });
            if !is_other {
                self.line.copy_within(start..end, self.decided);
                self.decided += end - start;
            }
            start = end;
        }
        self.line.drain(self.decided..start);
    }

    fn finish(&mut self) -> Vec<u8> {
        self.decided = 0;
        let mut line = std::mem::take(&mut self.line);
        if self.keep == Keep::Head
            && let Some(list) = find(&line, b"\":[")
        {
            line.truncate(line[..list].iter().rposition(|byte| *byte == b',').unwrap_or(1));
            line.push(b'}');
        }
        line
    }
}

/// The position of `needle` in `bytes`. Quick where its first and its middle byte seldom occur together.
pub fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    let middle = needle.len() / 2;
    let (first, second) = (needle[0], needle[middle]);
    let is_at = |at: &usize| bytes[*at] == first && bytes[*at..].starts_with(needle);
    let (firsts, _) = bytes.as_chunks::<BLOCK_BYTES>();
    let (seconds, _) = bytes.get(middle..)?.as_chunks::<BLOCK_BYTES>();
    for (block, (firsts, seconds)) in firsts.iter().zip(seconds).enumerate() {
        let may_match = firsts.iter().zip(seconds).fold(false, |found, (one, other)| found | ((*one == first) & (*other == second)));
        if may_match && let Some(at) = (block * BLOCK_BYTES..(block + 1) * BLOCK_BYTES).find(is_at) {
            return Some(at);
        }
    }
    (seconds.len() * BLOCK_BYTES..bytes.len()).find(is_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `line` twice, in chunks of every size.
    fn check(keep: Keep, line: &str, expected: &str) {
        let stream = format!("{line}\n\n{line}\n");
        for size in 1..=stream.len() {
            let mut lines = Lines::new(keep);
            let mut found = Vec::new();
            for mut chunk in stream.as_bytes().chunks(size) {
                while !chunk.is_empty() {
                    found.extend(lines.next(&mut chunk, |name| name == b"held"));
                }
            }
            assert_eq!(found, [expected.as_bytes(); 2], "chunks of {size}");
        }
    }

    #[test]
    fn keeps_own_apps_of_an_assignment() {
        let line = |apps: &[&str]| {
            let app = |name: &&str| format!(r#"{{"app":"{name}","programs":[{}],"routes":[]}}"#, if *name == "new" { "{}" } else { "" });
            format!(r#"{{"generation":7,"apps":[{}],"gone":["old"],"more":false}}"#, apps.iter().map(app).collect::<Vec<_>>().join(","))
        };
        check(Keep::OwnApps, &line(&["a", "held", "b", "c", "new", "d", "last"]), &line(&["held", "new", "last"]));
        check(Keep::OwnApps, &line(&[]), &line(&[]));
    }

    #[test]
    fn keeps_head_of_an_endpoint_line() {
        let head = r#"{"index":7,"whole":false}"#;
        check(Keep::Head, head, head);
        check(Keep::Head, &format!(r#"{{"index":7,"whole":false,"removedNodes":[{}1]}}"#, "1,".repeat(200)), head);
    }
}
