//! What the tests of JavaScript, Python and Go share: projects, and commands in them.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use cluster_tests::{
    binary,
    node::{CommandOutput, Node},
};

/// A setting of the machine that builds.
pub const BUILD_SECRET: &str = "a secret of the build";

/// Age at which kept code is compiled again, so that what no test needs any more goes away.
const CODE_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

pub fn cache_directory() -> PathBuf {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = set("XDG_CACHE_HOME").or_else(|| set("HOME").map(|home| home.join(".cache")));
    base.expect("XDG_CACHE_HOME or HOME is set").join("shoal/templates")
}

/// A node with the code of earlier runs: a debug build compiles an engine, or a program in Go, for minutes.
pub async fn node_with_code(language: &str) -> Node {
    let node = Node::start().await;
    supply_code(&node, language);
    node
}

/// Gives a running node the code of earlier runs.
pub fn supply_code(node: &Node, language: &str) {
    add_code(&cache_directory().join("code").join(language), &node.data().join("code"));
}

/// For the next [`node_with_code`].
pub fn keep_code(node: &Node, language: &str) {
    add_code(&node.data().join("code"), &cache_directory().join("code").join(language));
}

/// A node checks each file, and compiles again what is damaged or was made for another engine.
fn add_code(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).into_iter().flatten().flatten() {
        let (path, copy) = (file.path(), to.join(file.file_name()));
        let age = file.metadata().and_then(|about| about.modified()).ok().and_then(|time| time.elapsed().ok());
        if age > Some(CODE_AGE_MAX) {
            let _ = fs::remove_file(path);
        } else if !copy.exists() {
            let _ = fs::hard_link(&path, &copy).or_else(|_| fs::copy(&path, &copy).map(drop));
        }
    }
}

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
