//! Transcripts of the real `shoal` binary, kept in text files: the command lines, their output, their exit codes.
//!
//! Owns the format of these files and the directory they run in. Must never need a server: tests with one are in `tests/cluster`.
//!
//! A transcript has `$ shoal …` lines, each followed by the standard output, then the standard error with `! ` before each line, then `exit N` unless
//! it is 0. Lines with `#` before the first command are a comment. `UPDATE_EXPECT=1` rewrites the outputs; the diff is the review.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A temporary directory with the fixtures, for one transcript.
pub struct TestDirectory {
    directory: tempfile::TempDir,
}

/// Output and exit code of one command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Default for TestDirectory {
    fn default() -> Self {
        Self::new()
    }
}

impl TestDirectory {
    /// Copies `fixtures/` and compiles each `.wat` to a `.wasm`.
    pub fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        copy(&root().join("fixtures"), directory.path());
        Self { directory }
    }

    /// The text of a file; empty if there is none.
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    /// Adds a file.
    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).expect("the directory is writable");
    }

    /// Runs `shoal` without a terminal and without configuration from the environment.
    pub fn shoal(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = Command::new(test_support::shoal_binary());
        command.args(arguments).current_dir(self.directory.path()).stdin(Stdio::null());
        command.env("XDG_CONFIG_HOME", self.directory.path().join(".config"));
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SHOAL_") {
                command.env_remove(name);
            }
        }
        let finished = command.output().expect("shoal runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        CommandOutput { code: finished.status.code().unwrap_or(-1), out: text(&finished.stdout), err: text(&finished.stderr) }
    }
}

/// Runs the commands of `golden/NAME.txt` and compares their output.
///
/// # Panics
/// An output differs from the file.
pub fn check_transcript(name: &str) {
    let path = root().join("golden").join(format!("{name}.txt"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let directory = TestDirectory::new();
    let head = text.lines().take_while(|line| !line.starts_with("$ ")).map(|line| format!("{line}\n"));
    let mut transcript: String = head.collect();
    for arguments in text.lines().filter_map(|line| line.strip_prefix("$ shoal ")) {
        let words = split(arguments);
        let output = directory.shoal(&words.iter().map(String::as_str).collect::<Vec<_>>());
        transcript.push_str(&format!("$ shoal {arguments}\n{}", output.transcript()));
    }
    expect_test::expect_file![path].assert_eq(&transcript);
}

impl CommandOutput {
    fn transcript(&self) -> String {
        let mut text: String = self.out.lines().map(|line| format!("{line}\n")).collect();
        text.extend(self.err.lines().map(|line| format!("! {line}").trim_end().to_owned() + "\n"));
        if self.code != 0 {
            text.push_str(&format!("exit {}\n", self.code));
        }
        text.push('\n');
        text
    }
}

/// Splits at spaces outside single quotes.
fn split(arguments: &str) -> Vec<String> {
    let parts = arguments.split('\'').enumerate();
    let words =
        parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part.to_owned()] } else { part.split_whitespace().map(str::to_owned).collect() });
    words.collect()
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("the fixtures are there") {
        let path = entry.expect("a readable directory").path();
        let target = to.join(path.file_name().expect("an entry has a name"));
        if path.is_dir() {
            fs::create_dir(&target).expect("a new directory");
            copy(&path, &target);
        } else if path.extension().is_some_and(|ending| ending == "wat") {
            let wasm = wat::parse_file(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            fs::write(target.with_extension("wasm"), wasm).expect("a file is written");
        } else {
            fs::copy(&path, &target).expect("a file is copied");
        }
    }
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_arguments_like_a_shell() {
        assert_eq!(split("get apps -o 'custom columns' x"), ["get", "apps", "-o", "custom columns", "x"]);
    }
}
