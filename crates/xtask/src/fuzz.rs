//! `cargo xtask fuzz`: runs one target of tests/fuzz for a while, or compiles all of them. Owns finding the nightly compiler and cargo-fuzz, and
//! generated seeds; must never decide what a target checks.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

use crate::process;

/// Usage of `fuzz`.
const USAGE: &str = "usage: cargo xtask fuzz TARGET [--seconds N]
       cargo xtask fuzz --check
  TARGET      manifest | inspect | frame | normalize | edge
  --seconds   duration [60]; findings are saved in tests/fuzz/artifacts
  --check     only compile every target, with the toolchain of the workspace";

/// Every target.
const TARGETS: [&str; 5] = ["manifest", "inspect", "frame", "normalize", "edge"];

/// Memory limit of one input in MiB; above it the input is a finding.
const MEMORY_MIB_MAX: u32 = 2_048;

/// Time limit of one input in seconds; above it the input is a finding.
const INPUT_SECONDS_MAX: u32 = 25;

/// Every command that was ever written, one per line in hexadecimal: seeds of `frame` for all released formats.
const LOG: &str = "crates/state/tests/state/past/log.hex";

/// The tag that bincode writes before the command of an entry.
const COMMAND_TAG: u8 = 1;

/// Selected by the arguments.
#[derive(Debug, PartialEq, Eq)]
enum Mode {
    Run { target: &'static str, seconds: u32 },
    Check,
}

/// Runs one target, or compiles all.
///
/// # Errors
/// The tools are missing, a target does not build, or it found an input that breaks something.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let mode = parse(arguments)?;
    // Fuzzes the released versions of all dependencies; cargo adds those of the targets.
    fs::copy(root.join("Cargo.lock"), root.join("tests/fuzz/Cargo.lock")).context("copying the lock file")?;
    match mode {
        Mode::Check => check(root),
        Mode::Run { target, seconds } => fuzz(root, target, seconds),
    }
}

/// Type-checks every target, which needs neither a nightly compiler nor libFuzzer.
fn check(root: &Path) -> Result<()> {
    let mut command = process::cargo();
    command.args(["clippy", "--bins", "--manifest-path", "tests/fuzz/Cargo.toml", "--", "-D", "warnings"]).current_dir(root);
    // Nothing is linked, so the library may be missing; without this line a C++ compiler would build it.
    command.env("CUSTOM_LIBFUZZER_PATH", root.join("libnone.a"));
    process::run(command.env("RUSTFLAGS", "--cfg fuzzing"))
}

fn fuzz(root: &Path, target: &str, seconds: u32) -> Result<()> {
    check_tools().context("fuzzing needs rustup toolchain install nightly && cargo install cargo-fuzz")?;
    let fuzz = root.join("tests/fuzz");
    let corpus = process::target_directory(root).join("fuzz-corpus").join(target);
    fs::create_dir_all(&corpus).with_context(|| format!("making {}", corpus.display()))?;
    let mut command = nightly("cargo");
    command.args(["fuzz", "run", "--fuzz-dir"]).arg(&fuzz).arg(target).arg(&corpus).arg(fuzz.join("seeds").join(target));
    if target == "frame" {
        command.arg(write_log_seeds(root, &corpus)?);
    }
    command.arg("--").arg(format!("-max_total_time={seconds}"));
    command.arg(format!("-rss_limit_mb={MEMORY_MIB_MAX}")).arg(format!("-timeout={INPUT_SECONDS_MAX}"));
    process::run(command.arg("-print_final_stats=1").current_dir(root))
}

/// Writes each command of [`LOG`] as an entry of the log into a directory beside `corpus`.
fn write_log_seeds(root: &Path, corpus: &Path) -> Result<PathBuf> {
    let seeds = corpus.with_extension("log");
    fs::create_dir_all(&seeds)?;
    let log = fs::read_to_string(root.join(LOG)).with_context(|| format!("reading {LOG}"))?;
    for (number, line) in (1..).zip(log.lines()) {
        let command = decode_hex(line).with_context(|| format!("{LOG}:{number} is not hexadecimal"))?;
        fs::write(seeds.join(format!("{number:04}")), [[COMMAND_TAG].as_slice(), &command].concat())?;
    }
    Ok(seeds)
}

fn decode_hex(line: &str) -> Option<Vec<u8>> {
    (0..line.len()).step_by(2).map(|at| u8::from_str_radix(line.get(at..at + 2)?, 16).ok()).collect()
}

fn parse(arguments: &[String]) -> Result<Mode> {
    if arguments == ["--check"] {
        return Ok(Mode::Check);
    }
    let (mut target, mut seconds) = (None, 60);
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        match argument.as_str() {
            "--seconds" => seconds = rest.next().and_then(|text| text.parse().ok()).context(USAGE)?,
            name => target = Some(TARGETS.into_iter().find(|target| *target == name).context(USAGE)?),
        }
    }
    let Some(target) = target else { bail!(USAGE) };
    Ok(Mode::Run { target, seconds })
}

fn check_tools() -> Result<()> {
    process::output(nightly("rustc").arg("--version"))?;
    let version = process::output(nightly("cargo").args(["fuzz", "--version"]))?;
    ensure!(version.starts_with("cargo-fuzz"), "`cargo fuzz --version` says {version}");
    Ok(())
}

/// `tool` of the nightly toolchain, without the variables that the running cargo has set for its own toolchain.
fn nightly(tool: &str) -> Command {
    let mut command = Command::new("rustup");
    command.args(["run", "nightly", tool]);
    for own in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTC", "RUSTC_WRAPPER", "RUSTFLAGS"] {
        command.env_remove(own);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_target_and_duration() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(parse(&words("frame --seconds 5")).unwrap(), Mode::Run { target: "frame", seconds: 5 });
        assert_eq!(parse(&words("inspect")).unwrap(), Mode::Run { target: "inspect", seconds: 60 });
        assert_eq!(parse(&words("--check")).unwrap(), Mode::Check);
        for wrong in ["", "frames", "frame --seconds", "frame --seconds x", "frame --check"] {
            assert!(parse(&words(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_target_has_sources_and_seeds() {
        let fuzz = process::root().join("tests/fuzz");
        for target in TARGETS {
            assert!(fuzz.join(format!("targets/{target}.rs")).is_file(), "{target}");
            assert!(fuzz.join("seeds").join(target).read_dir().unwrap().next().is_some(), "{target}");
        }
    }

    #[test]
    fn writes_one_seed_per_logged_command() {
        let directory = tempfile::tempdir().unwrap();
        let seeds = write_log_seeds(&process::root(), &directory.path().join("frame")).unwrap();
        let log = fs::read_to_string(process::root().join(LOG)).unwrap();
        assert_eq!(seeds.read_dir().unwrap().count(), log.lines().count());
        let first = fs::read(seeds.join("0001")).unwrap();
        assert_eq!(first.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), format!("01{}", log.lines().next().unwrap()));
    }
}
