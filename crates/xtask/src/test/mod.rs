//! `cargo xtask test`: checks tools, builds guests and binaries, and runs a tier or a selection of the tests.
//! Must never hide a line of cargo's report.

#[cfg(all(test, target_os = "linux"))]
mod deferral_tests;
mod programs;
mod report;
mod selection;
mod tiers;

use std::{
    env, fs,
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Command, ExitStatus},
    time::Instant,
};

use anyhow::{Context, Result, ensure};

use self::{
    report::Report,
    selection::{Guests, Selection},
    tiers::{QUICK_GUESTS, Tier, Tiers},
};
use crate::{engines, guests, process};

/// Minimum version of the compiler, as `rust-version` in Cargo.toml.
const RUST_MIN: (u32, u32) = (1, 100);

/// As `nextest-version` in .config/nextest.toml.
const NEXTEST_MIN: [u32; 3] = [0, 9, 116];

const USAGE: &str = "usage: cargo xtask test [SELECTION]
                           the quick tier: the tests of the crates, a few simulation seeds, and the main cluster tests
  --all                    every test
  --remaining              the tests that the quick tier leaves out
  FILTER                   the tests of both tiers whose names contain FILTER
  --test PROGRAM [FILTER]  builds and runs one test program
  --lib CRATE [FILTER]     builds and runs the unit tests of one crate
  --native-packages        builds and tests native Python packages, which takes long the first time
Other arguments go to cargo-nextest, or to `cargo test` without it.";

/// Checks the tools, builds guests and binaries, and runs the tests that `arguments` select.
///
/// # Errors
/// A tool is missing, something does not compile, or a test fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["--help" | "-h"] => {
            println!("{USAGE}");
            Ok(())
        }
        ["--native-packages"] => native_packages(root),
        arguments => run_selection(root, arguments).map(drop),
    }
}

/// Builds all engines and runs the tests that may build further Python packages. A release relies on it, so no test may be skipped.
pub fn native_packages(root: &Path) -> Result<()> {
    engines::run(root, &[])?;
    let report = run_selection(root, &["--test", "serving", "native_packages::", "--", "--ignored", "--test-threads=1"])?;
    let skipped = report.unlisted_skips("");
    ensure!(skipped.is_empty(), "install what these tests need:\n  {}", skipped.join("\n  "));
    Ok(())
}

fn run_selection(root: &Path, arguments: &[&str]) -> Result<Report> {
    let selection = Selection::parse(root, arguments)?;
    check_tools()?;
    let mut command = runner(arguments);
    command.args(&selection.test).current_dir(root);
    build_guests(root, selection.guests, &mut command)?;
    let programs = selection.build.map(|build| programs::build(root, &build)).transpose()?.unwrap_or_default();
    let Some(tier) = selection.tier else {
        let report = run_and_report(root, command, None)?;
        ensure!(report.passed > 0 || arguments.contains(&"--no-run") || arguments.contains(&"--list"), "no test has this name");
        return Ok(report);
    };

    let tests = programs::list_tests(&programs)?;
    let tiers = Tiers::of(&tests)?;
    command.args(tiers.filter(tier));
    let left_out = (tier == Tier::Quick).then(|| tiers.count(Tier::Remaining));
    let report = run_and_report(root, command, left_out)?;
    ensure!(report.passed as usize == tiers.count(tier), "this tier has {} tests, but {} ran", tiers.count(tier), report.passed);
    Ok(report)
}

/// Builds the guests, and keeps the tests of `runner` from using other guests, which may be outdated or missing.
fn build_guests(root: &Path, needed: Guests, runner: &mut Command) -> Result<()> {
    let names = match needed {
        Guests::All => return guests::run(root).map(drop),
        Guests::QuickTier => guests::build_named(root, QUICK_GUESTS).map(|_| QUICK_GUESTS)?,
        Guests::None => &[],
    };
    runner.env(test_support::guests::BUILT_VARIABLE, names.join(","));
    Ok(())
}

/// `left_out` is the number of tests that the quick tier does not run.
fn run_and_report(root: &Path, command: Command, left_out: Option<usize>) -> Result<Report> {
    let start = Instant::now();
    let (status, report) = run_tests(command)?;
    println!("\n{}the tests took {:.0} s\n{}", report.slowest(), start.elapsed().as_secs_f64(), report.summary());
    if let Some(count) = left_out {
        println!("this was the quick tier: it left {count} tests to `cargo xtask test --all`");
    }
    ensure!(status.success(), "the tests ended with {status}");
    if let Ok(list) = env::var("SHOAL_ALLOWED_SKIPS") {
        let unlisted = report.unlisted_skips(&fs::read_to_string(root.join(&list)).with_context(|| format!("reading {list}"))?);
        ensure!(unlisted.is_empty(), "{list} does not allow these skips; install what they need:\n  {}", unlisted.join("\n  "));
    }
    Ok(report)
}

/// Reports all missing tools together.
fn check_tools() -> Result<()> {
    let mut missing = Vec::new();
    if !cfg!(target_os = "linux") {
        missing.push("Linux: sandboxes, sockets and files are handled with its system calls".to_owned());
    }
    match process::output(Command::new(process::rustc()).arg("--version")) {
        Ok(version) if parse_version(&version) >= Some(RUST_MIN) => {}
        Ok(version) => {
            missing.push(format!("rustc {}.{} or later (there is {}): rustup update stable", RUST_MIN.0, RUST_MIN.1, version.trim()))
        }
        Err(_) => missing.push("rustc: install Rust with rustup or from your distribution".to_owned()),
    }
    if process::output(Command::new("cc").arg("--version")).is_err() {
        missing.push("cc, which links: on Debian `apt-get install gcc libc6-dev`".to_owned());
    }
    ensure!(missing.is_empty(), "this machine lacks\n  {}", missing.join("\n  "));
    Ok(())
}

fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.strip_prefix("rustc ")?.split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// cargo-nextest where it is installed, else `cargo test`.
fn runner(arguments: &[&str]) -> Command {
    let mut command = process::cargo();
    // Flags after `--` are those of the standard harness. Expected texts in one file must be rewritten by one process.
    if arguments.contains(&"--") || env::var_os("UPDATE_EXPECT").is_some() || !has_nextest() {
        command.args(["test", "--no-fail-fast"]);
        return command;
    }
    command.args(["nextest", "run", "--color", "never"]);
    if env::var_os("NEXTEST_TEST_THREADS").is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        command.env("NEXTEST_TEST_THREADS", (2 * cores).to_string());
    }
    command
}

fn has_nextest() -> bool {
    let output = process::output(process::cargo().args(["nextest", "--version"])).unwrap_or_default();
    let version = output.split_whitespace().nth(1).unwrap_or_default();
    version.split('.').map_while(|number| number.parse::<u32>().ok()).ge(NEXTEST_MIN)
}

fn run_tests(mut command: Command) -> Result<(ExitStatus, Report)> {
    let skips = tempfile::NamedTempFile::new()?;
    // One pipe keeps standard output and standard error in order.
    let (output, writer) = io::pipe()?;
    command.env("SHOAL_SKIP_LOG", skips.path()).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().context("starting the tests")?;
    drop(command);
    let mut report = Report::default();
    for line in BufReader::new(output).split(b'\n') {
        let line = line.context("reading what the tests print")?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        report.add_output(&line);
    }
    let status = child.wait()?;
    report.add_skips(&fs::read_to_string(skips.path())?);
    Ok((status, report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_compiler_versions() {
        assert!(parse_version("rustc 1.100.1 (20ddd0171 2026-11-25)") >= Some(RUST_MIN));
        assert!(parse_version("rustc 1.99.1 (…)") < Some(RUST_MIN));
        assert!(parse_version("cc 12") < Some(RUST_MIN));
    }
}
