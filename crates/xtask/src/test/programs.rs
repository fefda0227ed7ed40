//! Builds the test programs, and asks each program for the names of its tests.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::tiers::Test;
use crate::process;

/// An executable with tests.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    /// The path of its main source file, relative to the repository.
    source: String,
    executable: PathBuf,
}

/// Runs `cargo build` with `arguments`, and returns the test programs among its results.
pub fn build(root: &Path, arguments: &[&str]) -> Result<Vec<Program>> {
    let mut command = process::cargo();
    command.args(["build", "--message-format", "json-render-diagnostics"]).args(arguments).current_dir(root);
    let output = command.stderr(Stdio::inherit()).output().context("starting cargo")?;
    ensure!(output.status.success(), "`cargo build {}` failed: {}", arguments.join(" "), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(|message| Program::from_message(root, message)).collect())
}

/// The tests of `programs`, without the ignored tests.
pub fn list_tests(programs: &[Program]) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for program in programs {
        let ignored = program.names(&["--ignored"])?;
        let names = program.names(&[])?.into_iter().filter(|name| !ignored.contains(name));
        tests.extend(names.map(|name| Test { source: program.source.clone(), name }));
    }
    Ok(tests)
}

impl Program {
    fn from_message(root: &Path, message: &str) -> Option<Self> {
        let message = serde_json::from_str::<Value>(message).ok().filter(|message| message["profile"]["test"] == true)?;
        let source = Path::new(message["target"]["src_path"].as_str()?);
        let source = source.strip_prefix(root).unwrap_or(source).to_string_lossy().into_owned();
        Some(Self { source, executable: message["executable"].as_str()?.into() })
    }

    fn names(&self, flags: &[&str]) -> Result<Vec<String>> {
        let list = process::output(Command::new(&self.executable).args(["--list", "--format", "terse"]).args(flags))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_only_test_programs_in_the_messages_of_cargo() {
        let parse = |is_test: bool| {
            let message =
                json!({"profile": {"test": is_test}, "target": {"src_path": "/repo/crates/shoal/src/main.rs"}, "executable": "/shoal"});
            Program::from_message(Path::new("/repo"), &message.to_string())
        };
        assert_eq!(parse(true), Some(Program { source: "crates/shoal/src/main.rs".into(), executable: "/shoal".into() }));
        assert_eq!(parse(false), None);
    }

    #[test]
    fn lists_the_tests_of_a_real_program() {
        let this = Program { source: "here".into(), executable: std::env::current_exe().unwrap() };
        let tests = list_tests(&[this]).unwrap();
        assert!(tests.iter().any(|test| test.name == "test::programs::tests::lists_the_tests_of_a_real_program"), "{tests:?}");
    }
}
