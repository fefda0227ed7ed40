//! Compares the workflows in `.github` with the commands and the file names of xtask.

use std::fs;

use super::Task;
use crate::{
    package::{self, platform},
    process,
};

/// The values of `key` in the workflow `name`.
fn values(name: &str, key: &str) -> Vec<String> {
    let text = fs::read_to_string(process::root().join(".github/workflows").join(name)).unwrap();
    let value = |line: &str| Some(line.trim_start_matches([' ', '-']).strip_prefix(key)?.strip_prefix(": ")?.to_owned());
    text.lines().filter_map(value).collect()
}

#[test]
fn workflows_run_only_commands_of_xtask() {
    for name in ["release.yml", "audit.yml"] {
        let commands = values(name, "run");
        assert!(!commands.is_empty(), "{name}");
        for command in commands {
            let is_valid = match command.split(' ').collect::<Vec<_>>().as_slice() {
                ["cargo", "xtask", "package", arguments @ ..] => package::Task::parse(arguments).is_some(),
                ["cargo", "xtask", "release", arguments @ ..] => Task::parse(arguments).is_some(),
                _ => false,
            };
            assert!(is_valid, "{name}: {command}");
        }
    }
}

#[test]
fn the_release_workflow_uploads_every_file_of_a_release() {
    let (mut matrix, mut uploaded) = (Vec::new(), Vec::new());
    let text = fs::read_to_string(process::root().join(".github/workflows/release.yml")).unwrap();
    for line in text.lines().map(str::trim) {
        if let Some(entry) = line.strip_prefix("- {platform: ") {
            matrix.push(entry.split(',').next().unwrap());
        } else if let Some(pattern) = line.strip_prefix("path: target/package/") {
            let name = pattern.replace('*', "1.0.0");
            uploaded.extend(matrix.is_empty().then(|| name.clone()));
            uploaded.extend(matrix.drain(..).map(|platform| name.replace("${{ matrix.platform }}", platform)));
        }
    }
    let mut expected = platform::released_files("1.0.0");
    expected.sort();
    uploaded.sort();
    assert_eq!(uploaded, expected);
}
