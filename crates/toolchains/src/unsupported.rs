//! The packages that are known not to work in a sandbox. The builders read the same lists, and warn about them.

use serde::Deserialize;

use crate::language::Language;

/// A problem that several packages share.
#[derive(Debug, Default, Deserialize)]
pub struct Unsupported {
    pub packages: Vec<String>,
    /// Follows the name of a package, as `CAUSE; REMEDY`.
    pub problem: String,
    /// Whether a program that uses the package cannot run. Otherwise only that feature fails.
    #[serde(default)]
    pub blocks: bool,
    /// Only versions below this version have the problem.
    pub below: Option<String>,
    /// One of these texts in the sources shows that the program is affected. By default, an import of the package shows it.
    #[serde(default)]
    pub signs: Vec<String>,
    /// A program that also depends on one of these packages can run without the unsupported package.
    #[serde(default)]
    pub alternatives: Vec<String>,
}

impl Language {
    pub fn unsupported_packages(self) -> Vec<Unsupported> {
        let list = match self {
            Self::Go => include_str!("../go/unsupported.json"),
            Self::Javascript => include_str!("../javascript/build/unsupported.json"),
            Self::Python => include_str!("../python/builder/unsupported.json"),
            Self::Rust => include_str!("../rust/unsupported.json"),
        };
        serde_json::from_str(list).expect("the lists are valid, as a test of `init` checks")
    }
}
