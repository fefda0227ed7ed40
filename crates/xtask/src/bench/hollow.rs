//! A large cluster of hollow nodes, which speak the protocol of workers and run no guests. Owns the options; the program `cluster-figures`
//! has the nodes and the scenarios.

use anyhow::Result;

use super::{cluster, report::Section, server::Bench};

/// The scenarios that `--only` selects among. Joining and deploying always run.
pub const SCENARIOS: [&str; 9] = ["join", "deploy", "idle", "apply", "rollout", "commands", "node", "quarter", "leader"];

/// The size of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub nodes: usize,
    /// The other nodes are workers with `--no-ingress`.
    pub with_ingress: usize,
    pub apps: usize,
    pub instances: usize,
}

impl Default for Size {
    fn default() -> Self {
        Self { nodes: 5_000, with_ingress: 50, apps: 10_000, instances: 150_000 }
    }
}

/// Runs the scenarios `only`, or all if it is empty.
pub fn measure(bench: &Bench, size: Size, only: &[String]) -> Result<Section> {
    let counts = [size.nodes, size.with_ingress, size.apps, size.instances].map(|count| count.to_string());
    cluster::figure_with(bench, "hollow", &[&counts, only].concat())
}
