//! Compares Shoal with Node.js by programs that print one line for each generated case.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Result, ensure};

use super::{
    Outcome,
    job::{self, Node},
};

const TIMEOUT_SECONDS: u32 = 60;

pub fn run(node: &Node, runners: &Path) -> Result<Vec<Outcome>> {
    let project = tempfile::tempdir()?;
    let project = project.path();
    job::copy(["members.ts", "resolution.ts"].map(|name| runners.join("node").join(name)), project)?;
    let generated = job::run_natively(project, TIMEOUT_SECONDS, &["node", "resolution.ts"])?;
    ensure!(generated.is_success, "the packages cannot be generated: {}", generated.output);
    let mut outcomes = Vec::new();
    for (module, entry) in [("module resolution", "main.mjs"), ("exported members", "members.ts")] {
        // Packages with a native addon then choose their fallback, as they must in a sandbox.
        let native = job::run_natively(project, TIMEOUT_SECONDS, &["node", "--no-warnings", "--no-addons", entry])?;
        node.componentize(project, entry)?;
        node.apply(project, TIMEOUT_SECONDS)?;
        let own = node.run(0, &[])?;
        ensure!(native.is_success && own.is_success, "{entry} has failed:\n{:.2000}\n{:.2000}", native.output, own.output);
        let lines: BTreeSet<&str> = own.output.lines().collect();
        outcomes.extend(native.output.lines().map(|line| Outcome {
            module: module.to_owned(),
            test: line.to_owned(),
            failure: difference(line, &lines),
        }));
    }
    Ok(outcomes)
}

/// A line is a member, or a case followed by the file that it loads.
fn difference(native: &str, own: &BTreeSet<&str>) -> Option<String> {
    if own.contains(native) {
        return None;
    }
    let Some((case, _)) = native.rsplit_once(' ') else { return Some("it is not defined".to_owned()) };
    let found = own.iter().find_map(|line| line.strip_prefix(case)).unwrap_or_default().trim();
    Some(match (native.ends_with(" fails"), found) {
        (true, _) => format!("Missing expected error: Shoal loads {found}"),
        (false, "fails") => "Cannot find module".to_owned(),
        (false, _) => format!("Shoal loads {found}"),
    })
}
