//! Binary files cannot be reviewed, so the repository has them only in a few listed places.

use super::offence::Offence;

const HERE: &str = "crates/xtask/src/tidy/binaries.rs";

/// Files, and directories with a final `/`, that may be binary, with the reason.
const ALLOWED: [(&str, &str); 4] = [
    ("docs/dashboard.png", "a screenshot of the dashboard"),
    ("docs/demo.png", "a screenshot of the demo"),
    ("tests/formats/", "data recorded by earlier releases, which the current code cannot reproduce"),
    ("tests/fuzz/seeds/", "small inputs in the binary formats that are fuzzed"),
];

/// Text is UTF-8 without NUL bytes.
pub fn is_binary(content: &[u8]) -> bool {
    content.contains(&0) || std::str::from_utf8(content).is_err()
}

/// Compares the paths of all binary files with [`ALLOWED`].
pub fn check(binaries: &[String]) -> Vec<Offence> {
    compare(binaries, &ALLOWED)
}

fn compare(binaries: &[String], allowed: &[(&str, &str)]) -> Vec<Offence> {
    let mut offences = Vec::new();
    let mut report = |path: &str, message| offences.push(Offence { path: path.to_owned(), line: 0, rule: "binary", message });
    for path in binaries.iter().filter(|path| !allowed.iter().any(|(entry, _)| covers(entry, path))) {
        report(path, format!("generate or download this file at build time, or list it with a reason in {HERE}"));
    }
    for (entry, reason) in allowed.iter().filter(|(entry, _)| !binaries.iter().any(|path| covers(entry, path))) {
        report(HERE, format!("`{entry}` ({reason}) matches no binary file: remove the entry"));
    }
    offences
}

fn covers(entry: &str, path: &str) -> bool {
    path == entry || (entry.ends_with('/') && path.starts_with(entry))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::tidy::offence::render;

    fn check_paths(paths: &[&str], expected: Expect) {
        let paths: Vec<String> = paths.iter().map(|&path| path.to_owned()).collect();
        expected.assert_eq(&render(&compare(&paths, &[("a.png", "a picture"), ("seeds/", "inputs")])));
    }

    #[test]
    fn accepts_listed_files() {
        check_paths(&["a.png", "seeds/frame/vote"], expect![""]);
    }

    #[test]
    fn rejects_unlisted_files_and_unused_entries() {
        check_paths(
            &["a.png.gz", "seeds/vote"],
            expect![[r#"
                a.png.gz: binary: generate or download this file at build time, or list it with a reason in crates/xtask/src/tidy/binaries.rs
                crates/xtask/src/tidy/binaries.rs: binary: `a.png` (a picture) matches no binary file: remove the entry
            "#]],
        );
    }

    #[test]
    fn content_decides_what_is_binary() {
        assert!(is_binary(b"\0asm\x01\0\0\0"), "valid UTF-8 with NUL bytes");
        assert!(is_binary(b"\x1f\x8b\x08"));
        assert!(!is_binary("Zürich\r\n".as_bytes()));
        assert!(!is_binary(b""));
    }
}
