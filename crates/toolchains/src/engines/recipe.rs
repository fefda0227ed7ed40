//! The recipes that build engines. A result is named by the digest of its recipe, so a changed recipe never finds an old result.

use std::sync::LazyLock;

use crate::cache::{Carried, digest_of};

/// The directories `recipes/` and `engine/`.
pub const SOURCES: &[Carried] = include!(concat!(env!("OUT_DIR"), "/recipes.rs"));

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recipe {
    Javascript,
    PythonBase,
    PythonPackages,
}

impl Recipe {
    pub const ALL: [Self; 3] = [Self::Javascript, Self::PythonBase, Self::PythonPackages];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Javascript => "javascript",
            Self::PythonBase => "python",
            Self::PythonPackages => "python-packages",
        }
    }

    /// The Python module that runs the recipe.
    pub fn module(self) -> &'static str {
        match self {
            Self::Javascript => "recipes.javascript",
            Self::PythonBase => "recipes.python_base",
            Self::PythonPackages => "recipes.python_packages",
        }
    }

    /// The name of the directory with its results, in the cache and in an archive.
    pub fn directory(self) -> &'static str {
        static NAMES: LazyLock<[String; 3]> = LazyLock::new(|| Recipe::ALL.map(|recipe| recipe.directory_for(SOURCES)));
        &NAMES[self as usize]
    }

    fn directory_for(self, sources: &[Carried]) -> String {
        let prefixes: &[&str] = match self {
            Self::Javascript => &["recipes/workshop/", "recipes/javascript/", "engine/"],
            Self::PythonBase => &["recipes/workshop/", "recipes/python_base/"],
            Self::PythonPackages => &["recipes/workshop/", "recipes/python_base/", "recipes/python_packages/"],
        };
        let is_input = |(name, _): &Carried| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let inputs: Vec<Carried> = sources.iter().copied().filter(is_input).collect();
        format!("{}-{}", self.name(), digest_of(&inputs).short())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_source_renames_only_the_results_that_depend_on_it() {
        for (file, expected) in [
            ("engine/src/new.rs", [true, false, false]),
            ("recipes/python_packages/new.py", [false, false, true]),
            ("recipes/python_base/new.c", [false, true, true]),
            ("recipes/workshop/new.py", [true, true, true]),
        ] {
            let added: Carried = (file, b"changed");
            let changed = [SOURCES, &[added]].concat();
            assert_eq!(Recipe::ALL.map(|recipe| recipe.directory_for(&changed) != recipe.directory()), expected, "{file}");
        }
    }
}
