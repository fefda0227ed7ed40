//! What the tests of all crates share. Must never depend on another crate.

pub mod control_group;
pub mod guests;
pub mod recorded_log;

use std::{
    env,
    fmt::Display,
    fs,
    io::{self, Write as _},
    path::Path,
    thread,
};

/// Reports that the running test cannot check its subject on this machine. `cargo xtask test` counts it as skipped, not as passed.
pub fn skip(reason: impl Display) {
    let test = env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread::current().name().unwrap_or("test").to_owned());
    let line = format!("{test}: {}\n", reason.to_string().replace('\n', " "));
    let written = match env::var_os("SHOAL_SKIP_LOG") {
        Some(path) => fs::File::options().append(true).open(path).and_then(|mut log| log.write_all(line.as_bytes())),
        // Not `eprint!`: the test harness hides what a passing test prints with it.
        None => write!(io::stderr(), "SKIPPED {line}"),
    };
    written.expect("a skip must not pass for a success");
}

/// Compares the section `heading` of `page`, a path below docs/, with the text that was generated for it. `UPDATE_EXPECT=1` rewrites it.
pub fn check_section(page: &str, heading: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
    let text = fs::read_to_string(&path).expect("the page exists");
    let heading = format!("\n## {heading}\n\n");
    let (before, rest) = text.split_once(&heading).expect("the page has the heading");
    let (section, after) = rest.split_at(rest.find("\n## ").unwrap_or(rest.len()));
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(&path, [before, &heading, generated, after].concat()).expect("the page can be written");
    } else {
        assert_eq!(section, generated, "docs/{page} is outdated; UPDATE_EXPECT=1 rewrites it");
    }
}
