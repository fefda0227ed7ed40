//! Keeps out code for programs that are older than the previous release. Their data is the business of `state::replay`.

use super::offence::{File, Offence};

const OLDEST_PEER: &str = "OLDEST_PEER_SCHEMA";

/// The only code that may name an older schema or release, because it reads what they stored.
const STORED_DATA: [&str; 4] =
    ["crates/state/src/replay", "crates/providers/src/", "crates/inspect/src/sites.rs", "crates/supervisor/src/membership/enrollment.rs"];

/// Checks the source of the product.
pub fn check(files: &[File]) -> Vec<Offence> {
    let constants = files.iter().flat_map(|file| file.text.lines()).filter_map(schema_constant);
    let oldest = constants.filter(|(name, _)| *name == OLDEST_PEER).map(|(_, schema)| schema).max().unwrap_or(0);
    let mut offences = Vec::new();
    for file in files.iter().filter(|file| is_checked(&file.path)) {
        let source = file.text.lines().take_while(|line| *line != "mod tests {");
        for (number, line) in source.enumerate() {
            let message = offence(line, oldest).map(|what| format!("{what}; only stored data may need it, in crates/state/src/replay.rs"));
            offences.extend(message.map(|message| Offence { path: file.path.clone(), line: number + 1, rule: "old release", message }));
        }
    }
    offences
}

fn is_checked(path: &str) -> bool {
    let is_source = path.starts_with("crates/") && path.ends_with(".rs") && !path.contains("/tests") && !path.starts_with("crates/xtask/");
    is_source && !STORED_DATA.iter().any(|start| path.starts_with(start))
}

fn offence(line: &str, oldest: u32) -> Option<&'static str> {
    let follows = |words: [&str; 3]| words.into_iter().flat_map(|word| line.split(word).skip(1)).collect::<Vec<_>>();
    let compares =
        follows(["has_schema(", "node_below(", "schema >= "]).into_iter().any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    // Release 0.5 has schema 18, and each later release has one more.
    let is_old = |rest: &str| {
        rest.split(|c: char| !c.is_ascii_digit())
            .next()
            .and_then(|minor| minor.parse::<u32>().ok())
            .is_some_and(|minor| minor + 13 < oldest)
    };
    if schema_constant(line).is_some_and(|(name, schema)| name != OLDEST_PEER && schema <= oldest) || compares {
        Some("a schema that every node has")
    } else if follows(["elease 0.", "hoal 0.", "efore 0."]).into_iter().any(is_old) && !line.contains("WASI") {
        Some("a release that no node runs")
    } else {
        None
    }
}

/// The name and the value in `const NAME_SCHEMA: u32 = 7;`.
fn schema_constant(line: &str) -> Option<(&str, u32)> {
    let (name, value) = line.split_once("const ")?.1.split_once(": u32 = ")?;
    name.ends_with("_SCHEMA").then_some((name, value.strip_suffix(';')?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_old_schemas_and_releases_outside_of_replay() {
        for (path, text, is_found) in [
            ("crates/a/src/b.rs", "pub const JOB_SCHEMA: u32 = 18;", true),
            ("crates/a/src/b.rs", "pub const JOB_SCHEMA: u32 = 19;", false),
            ("crates/a/src/b.rs", "if state.has_schema(14) {", true),
            ("crates/a/src/b.rs", "// Release 0.4 omits it.", true),
            ("crates/a/src/b.rs", "// Release 0.5 omits it.", false),
            ("crates/a/src/b.rs", "// Release 0.2 of WASI.", false),
            ("crates/state/src/replay.rs", "// Release 0.4 omits it.", false),
            ("crates/a/tests/b.rs", "if state.has_schema(14) {", false),
        ] {
            let oldest = File { path: "crates/state/src/a.rs".into(), text: format!("pub const {OLDEST_PEER}: u32 = 18;") };
            assert_eq!(check(&[oldest, File { path: path.into(), text: text.into() }]).len(), usize::from(is_found), "{path}: {text}");
        }
    }
}
