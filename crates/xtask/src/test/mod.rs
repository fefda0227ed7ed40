//! `cargo xtask test`: checks tools, builds guests and binaries, and runs all tests or one test program. Must never hide a line of cargo's report.

mod report;

use std::{
    env, fs,
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Command, ExitStatus},
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};

use self::report::Report;
use crate::{engines, guests, process};

/// Minimum version of the compiler, as `rust-version` in Cargo.toml.
const RUST_MIN: (u32, u32) = (1, 95);

/// As `nextest-version` in .config/nextest.toml.
const NEXTEST_MIN: [u32; 3] = [0, 9, 116];

/// Checks the tools, builds guests and binaries, and runs the tests that `arguments` select.
///
/// # Errors
/// A tool is missing, something does not compile, or a test fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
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
    let selection = select(root, arguments)?;
    check_tools()?;
    guests::run(root)?;
    if let Some(build) = &selection.build {
        process::run(process::cargo().arg("build").args(build).current_dir(root))?;
    }
    let start = Instant::now();
    let mut command = runner(arguments);
    command.args(&selection.test).current_dir(root);
    let (status, report) = run_tests(command)?;
    println!("\nthe tests took {:.0} s\n{}", start.elapsed().as_secs_f64(), report.summary());
    ensure!(status.success(), "the tests ended with {status}");
    ensure!(report.passed > 0 || arguments.contains(&"--no-run") || arguments.contains(&"--list"), "no test has this name");
    if let Ok(list) = env::var("SHOAL_ALLOWED_SKIPS") {
        let unlisted = report.unlisted_skips(&fs::read_to_string(root.join(&list)).with_context(|| format!("reading {list}"))?);
        ensure!(unlisted.is_empty(), "{list} does not allow these skips; install what they need:\n  {}", unlisted.join("\n  "));
    }
    Ok(report)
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
