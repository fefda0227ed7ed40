//! `cargo xtask test`: checks tools, builds guests and binaries, and runs all tests or one test program. Must never hide a line of cargo's report.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader},
    path::Path,
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};

use crate::{guests, process};

/// Minimum version of the compiler, as `rust-version` in Cargo.toml.
const RUST_MIN: (u32, u32) = (1, 95);

/// Checks the tools, builds guests and binaries, and runs the tests that `arguments` select.
///
/// # Errors
/// A tool is missing, something does not compile, or a test fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let selection = select(root, &arguments)?;
    check_tools()?;
    guests::run(root)?;
    if let Some(build) = &selection.build {
        process::run(process::cargo().arg("build").args(build).current_dir(root))?;
    }
    let start = Instant::now();
    let total = run_tests(root, &selection.test)?;
    total.skipped.values().for_each(|line| println!("{line}"));
    println!("\nran {} test programs in {:.0} s\n{}", total.programs, start.elapsed().as_secs_f64(), total.summary());
    ensure!(total.passed > 0 || arguments.contains(&"--no-run") || arguments.contains(&"--list"), "no test has this name");
    Ok(())
}

/// The arguments of cargo. Every selection has the features of the whole workspace, so all share one build.
#[derive(Debug, PartialEq, Eq)]
struct Selection<'a> {
    /// Builds the real binary, for tests that start it.
    build: Option<Vec<&'a str>>,
    test: Vec<&'a str>,
}

fn select<'a>(root: &Path, arguments: &[&'a str]) -> Result<Selection<'a>> {
    let (build, targets, rest) = match *arguments {
        ["--test", program, ref rest @ ..] => {
            let has_it = |package: &str| {
                let path = root.join("tests").join(package).join("tests").join(program);
                path.is_dir() || path.with_extension("rs").is_file()
            };
            let build = (has_it("cluster") || has_it("cli")).then(|| vec!["--workspace", "--bin", "shoal", "--test", program]);
            (build, vec!["--workspace", "--test", program], rest)
        }
        ["--lib", name, ref rest @ ..] if root.join("crates").join(name).join("src/lib.rs").is_file() => {
            // `shoal` has no library, and its dependencies have all features.
            (None, vec!["--package", name, "--package", "shoal", "--lib"], rest)
        }
        ["--lib", name, ref rest @ ..] if root.join("crates").join(name).is_dir() => (None, vec!["--workspace", "--bin", name], rest),
        ["--lib", name, ..] if !name.starts_with('-') => bail!("there is no crate `{name}`: name a directory of crates/"),
        // Without `--bins` and `--lib`, which would also build test programs for those that have no tests.
        ref rest => (Some(vec!["--workspace", "--bins", "--tests"]), vec!["--workspace", "--tests"], rest),
    };
    Ok(Selection { build, test: [&targets, rest].concat() })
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

/// Sums of cargo's result lines.
#[derive(Debug, Default, PartialEq, Eq)]
struct Total {
    programs: u32,
    passed: u32,
    failed: u32,
    /// The notices of tests that cargo counts as passed, one per test, by the number of the program and the name.
    skipped: BTreeMap<(u32, String), String>,
}

impl Total {
    /// Adds `line` if it is a result line or the notice of a skipped test.
    fn add(&mut self, line: &str) {
        if let Some((_, notice)) = line.split_once("SKIPPED ")
            && let Some((test, _)) = notice.split_once(": ")
        {
            self.skipped.insert((self.programs, test.to_owned()), format!("skipped {notice}"));
        }
        let Some(rest) = line.strip_prefix("test result: ") else { return };
        self.programs += 1;
        let counts = rest.split(['.', ';']).filter_map(|part| part.trim().split_once(' '));
        for (number, what) in counts.filter_map(|(number, what)| Some((number.parse::<u32>().ok()?, what))) {
            match what {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                _ => {}
            }
        }
    }

    fn summary(&self) -> String {
        let skipped = self.skipped.len();
        format!("{} passed, {} failed, {skipped} skipped", (self.passed as usize).saturating_sub(skipped), self.failed)
    }
}

fn run_tests(root: &Path, arguments: &[&str]) -> Result<Total> {
    // One pipe keeps the notices on standard error in order with the results.
    let (output, writer) = io::pipe()?;
    let mut command = process::cargo();
    command.args(["test", "--no-fail-fast"]).args(arguments).current_dir(root).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().context("starting cargo test")?;
    drop(command);
    let mut total = Total::default();
    for line in BufReader::new(output).split(b'\n') {
        let line = line.context("reading what cargo test prints")?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        total.add(&line);
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("{}; cargo test ended with {status}", total.summary());
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_up_result_lines() {
        let mut total = Total::default();
        total.add("running 3 tests");
        total.add("test result: ok. 31 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.02s");
        total.add("test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 5 filtered out; finished in 1.10s");
        assert_eq!((total.programs, total.summary().as_str()), (2, "33 passed, 3 failed, 0 skipped"));
    }

    #[test]
    fn counts_a_skipped_test_once_and_not_as_passed() {
        let mut total = Total::default();
        total.add("SKIPPED languages::all: go is not built");
        total.add("test other ... SKIPPED languages::all: python is not built");
        total.add("test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.02s");
        assert_eq!(total.summary(), "2 passed, 0 failed, 1 skipped");
    }

    #[test]
    fn builds_only_what_the_selection_needs() {
        let check = |arguments: &str, build: Option<&str>, test: &str| {
            let arguments: Vec<&str> = arguments.split_whitespace().collect();
            let selection = select(&process::root(), &arguments).expect("a selection");
            assert_eq!((selection.build.map(|build| build.join(" ")).as_deref(), selection.test.join(" ").as_str()), (build, test));
        };
        check("walk", Some("--workspace --bins --tests"), "--workspace --tests walk");
        check("--test serving walk", Some("--workspace --bin shoal --test serving"), "--workspace --test serving walk");
        check("--test scheduler", None, "--workspace --test scheduler");
        check("--lib gateway table", None, "--package gateway --package shoal --lib table");
        check("--lib xtask", None, "--workspace --bin xtask");
        assert!(select(&process::root(), &["--lib", "gatway"]).is_err());
    }

    #[test]
    fn parses_compiler_versions() {
        assert!(parse_version("rustc 1.95.0 (59807616e 2026-04-14)") >= Some(RUST_MIN));
        assert!(parse_version("rustc 1.94.1 (…)") < Some(RUST_MIN));
        assert!(parse_version("cc 12") < Some(RUST_MIN));
    }
}
