//! What the tests of JavaScript, Python and Go share: projects, and commands in them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{binary, node::CommandOutput};

use super::templates::cache_directory;

/// A setting of the machine that builds.
pub const BUILD_SECRET: &str = "a secret of the build";

pub fn run(command: &mut Command) -> CommandOutput {
    command.output().expect("it starts").into()
}

pub fn shoal(project: &Path, words: &str) -> CommandOutput {
    run(Command::new(binary()).args(words.split(' ')).current_dir(project).env("SECRET", BUILD_SECRET))
}

pub fn directory_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let project = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::create_dir_all(project.path().join(name).parent().unwrap()).unwrap();
        fs::write(project.path().join(name), text).unwrap();
    }
    project
}

/// A copy of a directory of the repository, which keeps its packages between runs, and the lock for it.
pub fn copy_of(directory: &str) -> (PathBuf, fs::File) {
    let project = cache_directory().join(directory);
    fs::create_dir_all(&project).unwrap();
    let turn = fs::File::create(project.join("lock")).unwrap();
    turn.lock().unwrap();
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory);
    let clear = "find . -mindepth 1 -maxdepth 1 ! -name lock ! -name node_modules ! -name .venv -exec rm -rf {} +";
    let script = format!(r#"{clear}; tar -C "$0" --exclude node_modules --exclude .venv -cf - . | tar -xf -"#);
    run(Command::new("sh").args(["-c", &script]).arg(sources).current_dir(&project)).expect(0);
    (project, turn)
}
