//! The names of engines, and their paths in the cache and in an archive.

use std::fmt;

use super::recipe::Recipe;
use crate::error::Error;

const SHIPPED_PACKAGES: &str = include_str!("../../recipes/python_packages/shipped.txt");

/// A build output that is installed as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    Javascript,
    /// The modules that every Python program gets, such as `ssl`.
    Python,
    /// The compiled part of a Python package.
    PythonPackage {
        name: String,
        version: String,
    },
}

impl Engine {
    /// The engines of a release.
    pub fn shipped() -> Vec<Self> {
        [Self::Javascript, Self::Python].into_iter().chain(Self::shipped_packages()).collect()
    }

    /// The engines that a word of the command line names.
    pub fn parse(word: &str) -> Result<Vec<Self>, Error> {
        match Recipe::ALL.into_iter().find(|recipe| recipe.name().eq_ignore_ascii_case(word)) {
            Some(Recipe::Javascript) => Ok(vec![Self::Javascript]),
            Some(Recipe::PythonBase) => Ok(vec![Self::Python]),
            Some(Recipe::PythonPackages) => Ok(Self::shipped_packages().collect()),
            None => word.split_once("==").and_then(Self::package).map(|package| vec![package]).ok_or_else(|| {
                let help = "name javascript, python, python-packages, or a Python package as NAME==VERSION";
                Error::usage(format!("there is no engine `{word}`"), help)
            }),
        }
    }

    pub(super) fn recipe(&self) -> Recipe {
        match self {
            Self::Javascript => Recipe::Javascript,
            Self::Python => Recipe::PythonBase,
            Self::PythonPackage { .. } => Recipe::PythonPackages,
        }
    }

    /// Its directory, relative to the cache or the archive.
    pub(super) fn path(&self) -> String {
        match self {
            Self::PythonPackage { name, version } => format!("{}/{name}-{version}", self.recipe().directory()),
            Self::Javascript | Self::Python => self.recipe().directory().to_owned(),
        }
    }

    /// The engine that has the file `path`, and the path within that engine. None for the results of other recipes.
    pub(super) fn of_file(path: &str) -> Option<(Self, &str)> {
        let (directory, rest) = path.split_once('/')?;
        match Recipe::ALL.into_iter().find(|recipe| recipe.directory() == directory)? {
            Recipe::Javascript => Some((Self::Javascript, rest)),
            Recipe::PythonBase => Some((Self::Python, rest)),
            Recipe::PythonPackages => {
                let (package, rest) = rest.split_once('/')?;
                Some((Self::of_package_directory(package)?, rest))
            }
        }
    }

    pub(super) fn of_package_directory(name: &str) -> Option<Self> {
        name.rsplit_once('-').and_then(Self::package)
    }

    fn shipped_packages() -> impl Iterator<Item = Self> {
        SHIPPED_PACKAGES.lines().filter_map(|line| line.split_whitespace().next()?.split_once("==")).filter_map(Self::package)
    }

    fn package((name, version): (&str, &str)) -> Option<Self> {
        let is_word = |text: &str, signs: &str| {
            text.starts_with(|first: char| first.is_ascii_alphanumeric())
                && text.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
        };
        let normalized = name.to_ascii_lowercase().replace(['_', '.'], "-");
        (is_word(name, "-_.") && is_word(version, ".+!")).then(|| Self::PythonPackage { name: normalized, version: version.to_owned() })
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PythonPackage { name, version } => write!(out, "{name}=={version}"),
            Self::Javascript | Self::Python => out.write_str(self.recipe().name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_and_cannot_be_paths_or_options() {
        for (word, expected) in [
            ("JavaScript", Some("javascript")),
            ("Pydantic_Core==2.41.5", Some("pydantic-core==2.41.5")),
            ("pydantic-core", None),
            ("a==1/../..", None),
            ("--to==1", None),
        ] {
            assert_eq!(Engine::parse(word).ok().map(|engines| engines[0].to_string()).as_deref(), expected, "{word}");
        }
    }

    #[test]
    fn every_shipped_engine_is_found_by_its_files() {
        assert!(Engine::shipped().iter().any(|engine| engine.to_string().starts_with("pydantic-core==")));
        for engine in Engine::shipped() {
            assert_eq!(Engine::of_file(&format!("{}/a/b", engine.path())), Some((engine, "a/b")));
        }
        assert_eq!(Engine::of_file("javascript-000000000000/engine.wasm.gz"), None);
    }
}
