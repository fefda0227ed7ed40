//! Rules for the contents of `.rs` files: the opening line, unfinished code, and side effects in pure crates.

use super::{
    mask::mask,
    offence::{File, Offence, line_at},
};

/// Code that must not be committed.
const LEFT_OVERS: [(&str, &str); 4] = [
    ("todo!(", "unfinished code"),
    ("unimplemented!(", "unfinished code"),
    ("dbg!(", "a trace of debugging"),
    ("#[ignore", "a test that does not run proves nothing"),
];

/// The only tests that may be ignored: they are slow, and `cargo xtask test --native-packages` runs them.
const NATIVE_PACKAGE_TESTS: &str = "tests/cluster/tests/serving/guests/native_packages";

/// Pure crates: the time and all other input from outside are arguments.
const PURE: [&str; 5] = ["crates/model/src/", "crates/state/src/", "crates/storage/src/", "crates/inspect/src/", "crates/scheduler/src/"];

/// Side effects that are forbidden in pure crates. Addresses are values; sockets and name resolution are not.
const OUTSIDE: [&str; 10] = [
    "SystemTime::now",
    "Instant::now",
    "std::fs",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "ToSocketAddrs",
    "std::thread",
    "std::process",
    "std::env::",
];

/// Checks every `.rs` file.
pub fn check(files: &[File]) -> Vec<Offence> {
    files.iter().filter(|file| file.path.ends_with(".rs")).flat_map(check_file).collect()
}

fn check_file(file: &File) -> Vec<Offence> {
    let offence = |line, rule, message| Offence { path: file.path.clone(), line, rule, message };
    let mut offences = Vec::new();
    if !file.text.starts_with("//! ") {
        offences.push(offence(1, "opening", "the first line is `//!` and says what the file owns and what it must never know".to_owned()));
    }
    let code = mask(&file.text);
    for (word, why) in LEFT_OVERS {
        if word == "#[ignore" && file.path.starts_with(NATIVE_PACKAGE_TESTS) {
            continue;
        }
        for (at, _) in code.match_indices(word) {
            offences.push(offence(line_at(&code, at), "left-over", format!("`{word}`: {why}")));
        }
    }
    if PURE.iter().any(|directory| file.path.starts_with(directory)) {
        // Tests are at the end of a file and may read files.
        let product = &code[..code.find("#[cfg(test)]\nmod ").unwrap_or(code.len())];
        for word in OUTSIDE {
            for (at, _) in product.match_indices(word) {
                offences.push(offence(line_at(&code, at), "pure", format!("`{word}` in a crate that decides only: pass it in")));
            }
        }
    }
    for line in error_codes_as_text(file) {
        offences.push(offence(line, "error-code", "an error code as text: use `model::Code`".to_owned()));
    }
    offences
}

/// The lines of product code with a string that is an error code.
fn error_codes_as_text(file: &File) -> Vec<usize> {
    let is_test = ["/tests", "/samples.rs", "crates/xtask/"].iter().any(|part| file.path.contains(part));
    if is_test || !file.path.starts_with("crates/") {
        return Vec::new();
    }
    let product = &file.text[..file.text.find("#[cfg(test)]\nmod tests {").unwrap_or(file.text.len())];
    let is_code = |rest: &[u8]| rest.len() > 6 && rest[2..6].iter().all(u8::is_ascii_digit) && rest[6] == b'"';
    product.match_indices("\"E").filter(|(at, _)| is_code(&product.as_bytes()[*at..])).map(|(at, _)| line_at(product, at)).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::tidy::offence::render;

    fn check_text(path: &str, text: &str, expected: Expect) {
        expected.assert_eq(&render(&check(&[File { path: path.into(), text: text.into() }])));
    }

    #[test]
    fn only_tests_of_native_packages_may_be_ignored() {
        let count = |path: &str| super::check(&[File { path: path.into(), text: "//! Tests.\n#[ignore]\nfn slow() {}\n".into() }]).len();
        assert_eq!(count("tests/cluster/tests/serving/guests/native_packages.rs"), 0);
        assert_eq!(count("tests/cluster/tests/serving/walk.rs"), 1);
    }

    #[test]
    fn finds_unfinished_code_outside_comments_and_strings() {
        check_text(
            "crates/gateway/src/a.rs",
            "//! Owns a.\n\n// todo!() in a comment\nfn a() {\n    todo!(\"{}\", \"dbg!()\")\n}\n\n#[ignore = \"slow\"]\nfn b() {}\n",
            expect![[r#"
                crates/gateway/src/a.rs:5: left-over: `todo!(`: unfinished code
                crates/gateway/src/a.rs:8: left-over: `#[ignore`: a test that does not run proves nothing
            "#]],
        );
    }

    #[test]
    fn rejects_error_codes_as_text_outside_tests() {
        let text = "//! Owns a.\nfn a() { b == \"E0515\" }\n\n#[cfg(test)]\nmod tests { \"E0515\" }\n";
        let expected = expect![[r#"
            crates/worker/src/a.rs:2: error-code: an error code as text: use `model::Code`
        "#]];
        check_text("crates/worker/src/a.rs", text, expected);
        check_text("crates/worker/src/a/tests.rs", text, expect![""]);
    }

    #[test]
    fn requires_a_module_comment() {
        check_text(
            "crates/gateway/src/a.rs",
            "// Owns a.\n",
            expect![[r#"
                crates/gateway/src/a.rs:1: opening: the first line is `//!` and says what the file owns and what it must never know
            "#]],
        );
    }

    #[test]
    fn rejects_clocks_in_pure_crates_outside_tests() {
        let text = "//! Owns a.\nfn a() { SystemTime::now(); }\n\n#[cfg(test)]\nmod tests { use std::fs; }\n";
        check_text(
            "crates/state/src/a.rs",
            text,
            expect![[r#"
                crates/state/src/a.rs:2: pure: `SystemTime::now` in a crate that decides only: pass it in
            "#]],
        );
        check_text("crates/gateway/src/a.rs", text, expect![""]);
        check_text("docs/a.md", text, expect![""]);
    }
}
