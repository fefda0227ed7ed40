//! Reads the output of a build. Errors in the project are shown. For a dependency, its name and its first error say more than a page.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::graph::Graph;
use crate::error::Error;

const FAILED_SCRIPT: &str = "failed to run custom build command for `";

#[derive(Default)]
pub struct Diagnostics {
    pub executable: Option<PathBuf>,
    /// The errors of dependencies.
    pub withheld: String,
    culprit: Option<Culprit>,
}

/// The first dependency that has failed.
struct Culprit {
    name: String,
    version: String,
    error: String,
}

/// A line of `--message-format=json`.
#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    package_id: String,
    executable: Option<PathBuf>,
    message: Option<CompilerMessage>,
}

#[derive(Deserialize)]
struct CompilerMessage {
    level: String,
    message: String,
    rendered: Option<String>,
}

impl Diagnostics {
    /// Takes a line of Cargo's standard output, and returns the text for the user.
    pub fn read_message(&mut self, line: &str) -> Option<String> {
        let Ok(Message { package_id, executable, message }) = serde_json::from_str(line) else { return Some(format!("{line}\n")) };
        self.executable = executable.or(self.executable.take());
        let CompilerMessage { level, message, rendered } = message?;
        let dependency = package_id.rsplit_once('#').and_then(|(_, package)| package.split_once('@'));
        let Some((name, version)) = dependency.filter(|_| !package_id.starts_with("path+")) else { return rendered };
        self.withheld.extend(rendered);
        if level == "error" {
            self.blame(name, version, &message);
        }
        None
    }

    /// Takes a line of Cargo's standard error, which ends with the output of a failed build script.
    pub fn read_status(&mut self, line: &str) -> Option<String> {
        let package = line.split_once(FAILED_SCRIPT).and_then(|(_, rest)| rest.trim_end_matches('`').split_once(" v"));
        // A local package has its path after the version.
        if let Some((name, version)) = package.filter(|(_, version)| !version.contains(" (/")) {
            self.blame(name, version, "its build script has failed");
        }
        let line = format!("{line}\n");
        // Cargo repeats each line of a failing C compiler as `warning: NAME@VERSION: TEXT`.
        let is_of_script = line.strip_prefix("warning: ").and_then(|rest| rest.split(' ').next()).is_some_and(|word| word.contains('@'));
        if self.culprit.is_none() && !is_of_script {
            return Some(line);
        }
        self.withheld += &line;
        None
    }

    pub fn or(self, other: Self) -> Self {
        if self.culprit.is_some() { self } else { other }
    }

    /// `log` has the withheld text.
    pub fn failure(&self, program: &str, graph: &Graph, log: &Path) -> Error {
        let Some(Culprit { name, version, error }) = &self.culprit else {
            let help = "see its errors above; WASI is not `cfg(unix)`, and has no threads, child processes or Unix sockets";
            return Error::new(format!("Cargo cannot build {program}"), help);
        };
        let help = format!(
            "run `cargo update {name}@{version}`, turn off the feature that needs the crate, or run the program behind an `upstream`; \
             all errors are in {}",
            log.display()
        );
        Error::new(format!("{} does not compile for WASI: {error}", graph.describe(name, version)), help)
    }

    fn blame(&mut self, name: &str, version: &str, error: &str) {
        let error = error.lines().next().unwrap_or_default().to_owned();
        self.culprit.get_or_insert_with(|| Culprit { name: name.to_owned(), version: version.to_owned(), error });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_errors_of_the_project_are_shown() {
        let error =
            |id: &str| json!({"package_id": id, "message": {"level": "error", "message": "no `unix`", "rendered": "page"}}).to_string();
        let script = |package: &str| format!("error: {FAILED_SCRIPT}{package}`\npage");
        for (output, is_shown, expected) in [
            (error("path+file:///shop#shop@0.1.0"), true, "Cargo cannot build shop"),
            (error("registry+index#nix@0.30.0"), false, "nix 0.30.0 (used by daemon) does not compile for WASI: no `unix`"),
            (script("shop v0.1.0 (/shop)"), true, "Cargo cannot build shop"),
            (format!("warning: z-sys@1.0.0: page\n{}", script("z-sys v1.0.0")), false, "z-sys 1.0.0 does not compile for WASI: its build"),
        ] {
            let mut diagnostics = Diagnostics::default();
            let read = |line: &str| if line.starts_with('{') { diagnostics.read_message(line) } else { diagnostics.read_status(line) };
            let shown: String = output.lines().filter_map(read).collect();
            assert_eq!((shown.contains("page"), diagnostics.withheld.contains("page")), (is_shown, !is_shown), "{output}");
            let failure = diagnostics.failure("shop", &Graph::parse("1|daemon v1.0.0|\n2|nix v0.30.0|"), Path::new("log"));
            assert!(failure.to_string().starts_with(expected), "{failure}");
        }
    }
}
