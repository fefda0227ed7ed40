//! The crates of a program. Refuses unsupported ones before anything is compiled.

use super::{
    crates::Refusals,
    patches::{Patch, Refusal, numbers},
};
use crate::{error::Error, language::Language, progress::Progress};

/// The format for `cargo tree --prefix depth`. The depth comes before it.
pub const FORMAT: &str = "|{p}|{f}";

const TOO_OLD: &str = "is older than";

pub struct Graph(Vec<Node>);

struct Node {
    name: String,
    version: String,
    features: Vec<String>,
    /// Whether it comes from a path, from Git or from another registry.
    is_foreign: bool,
    /// The direct dependency of the program that leads to it, unless it is one itself.
    through: Option<String>,
}

impl Graph {
    pub fn parse(tree: &str) -> Self {
        let (mut nodes, mut direct) = (Vec::<Node>::new(), None);
        for line in tree.lines() {
            let [depth, package, features] = line.split('|').collect::<Vec<_>>()[..] else { continue };
            let Some((name, rest)) = package.split_once(" v") else { continue };
            let (version, is_foreign) = rest.split_once(' ').map_or((rest, false), |(version, _)| (version, true));
            if depth == "1" {
                direct = Some(name.to_owned());
            }
            let through = direct.clone().filter(|_| depth != "1");
            match nodes.iter_mut().find(|node| node.name == name && node.version == version) {
                Some(known) if through.is_none() => known.through = None,
                Some(_) => {}
                None => {
                    let features = features.split([',', ' ']).map(str::to_owned).collect();
                    nodes.push(Node { name: name.to_owned(), version: version.to_owned(), features, is_foreign, through });
                }
            }
        }
        Self(nodes)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|node| node.name == name)
    }

    /// The name and version of a crate, and why the program has it.
    pub fn describe(&self, name: &str, version: &str) -> String {
        let node = self.0.iter().find(|node| node.name == name && node.version == version);
        node.map_or_else(|| format!("{name} {version}"), Node::subject)
    }

    pub fn check(&self, refusals: &Refusals, progress: Progress<'_>) -> Result<(), Error> {
        let (mut obstacles, patches) = (Vec::new(), Patch::all());
        for row in Language::Rust.unsupported_packages() {
            // One crate of a row often depends on another.
            let Some(node) = self.0.iter().find(|node| row.packages.contains(&node.name)) else { continue };
            let (cause, remedy) = row.problem.split_once("; ").expect("a problem has a remedy");
            match row.blocks {
                true => obstacles.push((format!("{} {cause}", node.subject()), remedy.to_owned())),
                false => progress(&format!("warning: {} {}", node.subject(), row.problem)),
            }
        }
        // Such a crate must be replaced, so the versions of its dependencies do not matter.
        if obstacles.is_empty() {
            obstacles.extend(self.0.iter().filter_map(|node| node.obstacle(refusals)));
        }
        for node in self.0.iter().skip(1).filter(|node| node.is_foreign && patches.contains_key(&node.name)) {
            progress(&format!("warning: {} is not from Cargo's default registry, so Shoal does not adapt it to WASI", node.subject()));
        }
        let (causes, mut remedies): (Vec<_>, Vec<_>) = obstacles.into_iter().unzip();
        if causes.len() > 1 && causes.iter().all(|cause| cause.contains(TOO_OLD)) {
            remedies = vec!["run `cargo update`; if a crate remains too old, upgrade it or its user in Cargo.toml".to_owned()];
        }
        if causes.is_empty() { Ok(()) } else { Err(Error::new(causes.join("; "), remedies.join("; "))) }
    }
}

impl Node {
    fn subject(&self) -> String {
        let through = self.through.as_ref().map(|direct| format!(" (used by {direct})"));
        format!("{} {}{}", self.name, self.version, through.unwrap_or_default())
    }

    /// A cause and a remedy.
    fn obstacle(&self, refusals: &Refusals) -> Option<(String, String)> {
        let (Self { name, version, .. }, subject) = (self, self.subject());
        if name == "libsqlite3-sys" && !self.features.iter().any(|feature| feature == "bundled") {
            return Some((format!("{subject} needs the SQLite of an operating system"), "turn on the feature `bundled`".to_owned()));
        }
        Some(match refusals.get(&(name.clone(), version.clone()))? {
            Refusal::TooOld(oldest) if is_compatible(version, oldest) => {
                (format!("{subject} {TOO_OLD} {oldest}"), format!("run `cargo update {name}@{version}`"))
            }
            Refusal::TooOld(oldest) => {
                let remedy = match &self.through {
                    Some(direct) => format!("run `cargo update`, or upgrade {direct} to a version that uses {name} {oldest} or later"),
                    None => format!("upgrade {name} in Cargo.toml"),
                };
                (format!("{subject} {TOO_OLD} {oldest}"), remedy)
            }
            Refusal::Unknown { newest, cause } => (
                format!("Shoal cannot adapt {subject} to WASI: {cause}"),
                format!("update Shoal, or run `cargo update {name}@{version} --precise {newest}`"),
            ),
        })
    }
}

/// Whether `cargo update` may go from one version to the other.
fn is_compatible(one: &str, other: &str) -> bool {
    let series = |version: &str| numbers(version).into_iter().enumerate().find(|(_, number)| *number != 0);
    series(one) == series(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_names_the_crate_its_user_and_a_remedy() {
        let refusal = |name: &str, version: &str, refusal| ((name.to_owned(), version.to_owned()), refusal);
        let refusals = Refusals::from([
            refusal("tokio", "1.40.0", Refusal::TooOld("1.51.0".to_owned())),
            refusal("socket2", "0.5.9", Refusal::TooOld("0.6.3".to_owned())),
            refusal("mio", "1.9.0", Refusal::Unknown { newest: "1.2.6".to_owned(), cause: "no anchor".to_owned() }),
        ]);
        for (tree, expected) in [
            ("1|tokio v1.55.1|full\n1|r2d2 v0.8.0|", &[][..]),
            ("1|axum v0.8.9|\n2|tokio v1.40.0|net\n1|tokio v1.40.0|net (*)", &["tokio 1.40.0 is older", "`cargo update tokio@1.40.0`"]),
            ("1|warp v0.3.0|\n2|hyper v0.14.0|\n3|socket2 v0.5.9|all", &["socket2 0.5.9 (used by warp) is older", "upgrade warp"]),
            ("1|tokio v1.40.0|\n2|socket2 v0.5.9|", &["than 1.51.0; socket2", "run `cargo update`; if"]),
            ("1|mio v1.9.0|", &["cannot adapt mio 1.9.0 to WASI: no anchor", "--precise 1.2.6"]),
            ("1|reqwest v0.12.28|\n2|native-tls v0.2.0|", &["native-tls 0.2.0 (used by reqwest) needs", "`rustls-tls`"]),
            ("1|rusqlite v0.44.0|\n2|libsqlite3-sys v0.41.0|default", &["(used by rusqlite)", "`bundled`"]),
            ("1|rusqlite v0.44.0|\n2|libsqlite3-sys v0.41.0|bundled,cc", &[]),
        ] {
            let said = match Graph::parse(&format!("0|shop v0.1.0 (/shop)|\n{tree}")).check(&refusals, &|_| {}) {
                Err(Error::Build { message, help }) => format!("{message}\n{help}"),
                _ => String::new(),
            };
            assert!(said.is_empty() == expected.is_empty() && expected.iter().all(|part| said.contains(part)), "{tree}: {said}");
        }
    }
}
