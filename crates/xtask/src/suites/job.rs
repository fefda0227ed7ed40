//! Runs one program natively and as a Job, with the same files.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
};

use anyhow::Result;

use crate::{
    bench::server::{Bench, Server},
    process,
};

/// Most tests wait for timers, or for the node.
const RUNS_AT_ONCE: usize = 4;

pub struct Node {
    bench: Bench,
    server: Server,
}

/// How a program ended.
pub struct Exit {
    pub is_success: bool,
    /// The standard output, and then the standard error.
    pub output: String,
}

impl Node {
    pub fn start(shoal: PathBuf) -> Result<Self> {
        let bench = Bench { shoal, guests: PathBuf::new() };
        Ok(Self { server: bench.start()?, bench })
    }

    /// Builds `app.wasm` in `project`.
    pub fn componentize(&self, project: &Path, entry: &str) -> Result<()> {
        process::output(self.bench.command(&self.server).args(["componentize", entry]).current_dir(project)).map(drop)
    }

    /// Deploys the component of `project` with its directory `suite`, as one Job for each of the simultaneous runs.
    pub fn apply(&self, project: &Path, timeout_seconds: u32) -> Result<()> {
        let files = if project.join("suite").is_dir() { "{from: ./suite, to: /app/suite}" } else { "" };
        let job = |lane| {
            format!(
                "apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: suite-{lane}}}\nspec:\n  source: ./app.wasm\n  suspend: true\n  \
                 retries: 0\n  timeout: {timeout_seconds}s\n  resources: {{memory: 512Mi}}\n  env: {{ALLOW_OWN_PORT: \"true\"}}\n  files: [{files}]\n"
            )
        };
        fs::write(project.join("job.yaml"), (0..RUNS_AT_ONCE).map(job).collect::<Vec<_>>().join("---\n"))?;
        let apply = ["apply", "-f", "job.yaml", "--accept-permissions", "--timeout", "20m"];
        process::output(self.bench.command(&self.server).args(apply).current_dir(project)).map(drop)
    }

    /// Runs the Job of `lane`, which [`in_lanes`] has assigned.
    pub fn run(&self, lane: usize, arguments: &[&str]) -> Result<Exit> {
        exit_of(self.bench.command(&self.server).args(["job", "run", &format!("suite-{lane}"), "--"]).args(arguments))
    }
}

pub fn run_natively(project: &Path, timeout_seconds: u32, words: &[&str]) -> Result<Exit> {
    exit_of(Command::new("timeout").args(["--signal=KILL", &timeout_seconds.to_string()]).args(words).current_dir(project))
}

fn exit_of(command: &mut Command) -> Result<Exit> {
    let output = command.stdin(Stdio::null()).output()?;
    Ok(Exit { is_success: output.status.success(), output: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned() })
}

/// Calls `work` for each item, with the number of its lane. A lane works on one item at a time.
pub fn in_lanes<Item: Sync, Found: Send>(items: &[Item], work: impl Fn(usize, &Item) -> Result<Found> + Sync) -> Result<Vec<Found>> {
    let queue = Mutex::new(items.iter());
    let next = || queue.lock().expect("taking an item does not panic").next();
    let lane = |number| std::iter::from_fn(next).map(|item| work(number, item)).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..RUNS_AT_ONCE).map(|number| scope.spawn(move || lane(number))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a lane does not panic")).collect()
    })
}

/// Copies files and directories into `directory`, which is created.
pub fn copy(sources: impl IntoIterator<Item = PathBuf>, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    process::output(Command::new("cp").arg("-RL").args(sources).arg(directory)).map(drop)
}

/// The sorted paths in `directory`.
pub fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let listed = anyhow::Context::with_context(fs::read_dir(directory), || format!("reading {}", directory.display()))?;
    let mut paths = listed.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
