//! Runs test262 on QuickJS with and without Shoal's changes. Both are built for this machine, with the runner that QuickJS ships.

use std::{collections::BTreeSet, fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{compatibility, engines, process};

const SOURCES: [&str; 5] = ["run-test262.c", "quickjs-libc.c", "libregexp.c", "libunicode.c", "dtoa.c"];

/// Shoal makes `stack` an own property of each error, as V8 does. These tests are for a proposal that moves it to the prototype.
const DELIBERATE: [&str; 1] = ["built-ins/Error/prototype/stack/"];

struct Run {
    /// The runner's last line, such as `Result: 50/80000 errors, 900 excluded, 5000 skipped`.
    summary: String,
    /// The first error of each failed test.
    failures: BTreeSet<String>,
}

pub fn run(root: &Path, suite: &Path, writes: bool) -> Result<()> {
    ensure!(suite.join("harness").is_dir(), "{} is not a checkout of test262", suite.display());
    let patched = engines::javascript_manifest(root)?.with_file_name("target/rquickjs-sys/quickjs");
    let original = engines::original_quickjs(root)?;
    let [after, before] = [run_engine(&patched, suite)?, run_engine(&original, suite)?];
    let rows = [("unchanged", &before), ("with Shoal's changes", &after)].map(|(name, run)| {
        let (failed, all) = run.summary.split(' ').nth(1).and_then(|counts| counts.split_once('/')).unwrap_or_default();
        format!("| {name} | {all} | {failed} |")
    });
    compatibility::report(root, compatibility::SUITES_PAGE, "| QuickJS | runs of test262 | failed |", &rows, writes)?;
    let test_of = |line: &str| line.split(':').next().unwrap_or_default().to_owned();
    let known: BTreeSet<_> = before.failures.iter().map(|line| test_of(line)).collect();
    let is_regression = |line: &&String| !known.contains(&test_of(line)) && !DELIBERATE.iter().any(|part| line.contains(part));
    let regressions: Vec<_> = after.failures.iter().filter(is_regression).map(String::as_str).collect();
    ensure!(regressions.is_empty(), "these tests fail only with Shoal's changes:\n{}", regressions.join("\n"));
    Ok(())
}

/// A sandbox has one runtime, so Shoal keeps the last match of a regular expression in a global. The runner has a runtime for each test.
fn for_many_runtimes(engine: &str) -> String {
    const LAST_MATCH: &str = "struct {\n    JSString *input;";
    const FREE: &str = "void JS_FreeRuntime(JSRuntime *rt)\n{";
    if !engine.contains(LAST_MATCH) {
        return engine.to_owned();
    }
    let engine = engine.replace(LAST_MATCH, &format!("_Thread_local {LAST_MATCH}"));
    let engine = engine.replace(FREE, &format!("static void forget_match(JSRuntime *rt); {FREE} forget_match(rt);"));
    let free = "if (shoal_last_match.input) JS_FreeValueRT(rt, JS_MKPTR(JS_TAG_STRING, shoal_last_match.input));";
    format!("{engine}\nstatic void forget_match(JSRuntime *rt) {{ {free} shoal_last_match.input = NULL; }}\n")
}

fn run_engine(sources: &Path, suite: &Path) -> Result<Run> {
    eprintln!("suites: test262 on {}", sources.display());
    let work = tempfile::tempdir()?;
    let mut compiler = Command::new("clang");
    compiler.args(["-O1", "-w", "-D_GNU_SOURCE", "-funsigned-char", "-o", "runner"]).args(SOURCES.map(|name| sources.join(name)));
    fs::write(work.path().join("engine.c"), for_many_runtimes(&fs::read_to_string(sources.join("quickjs.c"))?))?;
    compiler.arg("engine.c").arg("-I").arg(sources);
    process::output(compiler.args(["-lm", "-lpthread", "-ldl"]).current_dir(work.path()))?;
    symlink(suite, work.path().join("test262"))?;
    // Without a list of expected errors, the runner prints every error.
    let settings = fs::read_to_string(sources.join("test262.conf"))?.replace("errorfile=", "#errorfile=");
    fs::write(work.path().join("test262.conf"), settings)?;
    // It excludes the few tests that take most of the time.
    fs::copy(sources.join("test262-fast.conf"), work.path().join("test262-fast.conf"))?;
    let output = Command::new(work.path().join("runner"))
        .args(["-c", "test262.conf", "-c", "test262-fast.conf", "-a"])
        .current_dir(work.path())
        .output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let summary = text.lines().find_map(|line| line.find("Result: ").map(|at| line[at..].to_owned()));
    let summary =
        summary.with_context(|| format!("the runner has ended early ({}): {}", output.status, text.lines().last().unwrap_or_default()))?;
    Ok(Run { summary, failures: text.lines().filter(|line| line.starts_with("test262/")).map(str::to_owned).collect() })
}
