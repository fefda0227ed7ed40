//! The apps of a cluster with hollow nodes: their manifests, and what should run. Must never wait for an instance.

use std::{collections::BTreeMap, process::Output};

use model::id::{ComponentId, RevisionNumber};

use crate::{guest, node::Node};

/// The label that tells hollow nodes from real ones.
pub const POOL_LABEL: &str = "pool";

/// Its value on hollow nodes.
pub const HOLLOW_POOL: &str = "hollow";

/// Distinct artifacts.
const ARTIFACTS: usize = 4;

/// An app with one component and the host `NAME.localhost`.
#[derive(Debug, Clone)]
pub struct App {
    /// Its name.
    pub name: String,
    /// Its instances.
    pub replicas: u32,
    /// The value of [`POOL_LABEL`] on its nodes.
    pub pool: &'static str,
    /// From 1. Apply each in turn.
    pub revision: u32,
    /// Whether its instances may be moved.
    pub rebalance: bool,
}

/// The number of instances that each component should have.
#[derive(Debug, Default)]
pub struct Wanted(pub(super) BTreeMap<ComponentId, (RevisionNumber, u32)>);

impl App {
    /// The first revision of an app for hollow nodes.
    pub fn hollow(name: String, replicas: u32) -> Self {
        Self { name, replicas, pool: HOLLOW_POOL, revision: 1, rebalance: true }
    }

    fn manifest(&self) -> String {
        let Self { name, replicas, pool, revision, rebalance } = self;
        let artifact = name.bytes().map(usize::from).sum::<usize>() % ARTIFACTS;
        let rebalance = if *rebalance { "" } else { ", rebalance: false" };
        format!(
            "---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      \
             source: ./lean-{artifact}.wasm\n      env: {{REVISION: \"{revision}\"}}\n      scale: {{replicas: {replicas}}}\n      \
             resources: {{memory: 2Mi, instanceMemory: 16Mi}}\n      routes: [{{host: {name}.localhost}}]\n      \
             placement: {{nodeSelector: {{{POOL_LABEL}: {pool}}}{rebalance}}}\n"
        )
    }
}

impl Wanted {
    /// Adds `apps`, in place of their earlier revisions.
    pub fn add(&mut self, apps: &[App]) {
        for app in apps {
            let component = format!("{}/web", app.name).parse().expect("an app has a valid name");
            self.0.insert(component, (RevisionNumber(app.revision.into()), app.replicas));
        }
    }

    /// The instances of all apps.
    pub fn instances(&self) -> u64 {
        self.0.values().map(|(_, replicas)| u64::from(*replicas)).sum()
    }
}

/// Runs `shoal apply` with `flags` against `server`.
///
/// # Errors
/// The last lines of a command that failed.
pub async fn apply(server: &Node, apps: &[App], flags: &[&str]) -> Result<(), String> {
    let path = server.write("apps.yaml", &apps.iter().map(App::manifest).collect::<String>());
    let lean = std::fs::read(guest("lean")).expect("the guest can be read");
    for artifact in 0..ARTIFACTS {
        // A custom section of three bytes, with the name `s`.
        let salted = [lean.as_slice(), &[0, 3, 1, b's', artifact as u8]].concat();
        std::fs::write(path.with_file_name(format!("lean-{artifact}.wasm")), salted).expect("an artifact is written");
    }
    run(server, &[&["apply", "-f", "apps.yaml"], flags].concat()).await.map(drop)
}

/// Runs `shoal ARGUMENTS` against `server`. Dropping the future kills the command.
///
/// # Errors
/// The last lines of a command that failed.
async fn run(server: &Node, arguments: &[&str]) -> Result<Output, String> {
    let output = tokio::process::Command::from(server.command(arguments)).kill_on_drop(true).output().await.expect("shoal runs");
    if output.status.success() {
        return Ok(output);
    }
    let text = String::from_utf8_lossy(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    Err(format!("{}: {}", output.status, lines[lines.len().saturating_sub(3)..].join(" ").replace('|', "")))
}
