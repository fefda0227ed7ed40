//! What the tests of all crates share. Must never depend on another crate.

pub mod control_group;
pub mod guests;
pub mod recorded_log;

use std::{
    env,
    fmt::Display,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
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

/// The directory of the build, such as `target/debug`. None if this program is not a test, which Cargo puts at `build/PACKAGE/HASH/out`.
pub fn build_directory() -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    Some(program.ancestors().nth(4).filter(|directory| directory.ends_with("build"))?.parent()?.to_owned())
}

/// The `shoal` binary of the build that this test or benchmark belongs to. Panics with the command that builds it.
pub fn shoal_binary() -> PathBuf {
    let beside = || env::current_exe().expect("a program knows its own path").with_file_name("");
    let path = build_directory().unwrap_or_else(beside).join("shoal");
    assert!(path.is_file(), "{} is missing: run the test through `cargo xtask test --test PROGRAM`", path.display());
    path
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
