//! Turns the arguments of `cargo xtask test` into the guests, programs and tests to build and run.

use std::path::Path;

use anyhow::{Result, bail, ensure};

use super::tiers::Tier;

/// Every selection has the features of the whole workspace, so all selections share one build.
#[derive(Debug, PartialEq, Eq)]
pub struct Selection<'a> {
    /// Without a tier, the runner selects from all tests.
    pub tier: Option<Tier>,
    pub guests: Guests,
    /// The arguments of `cargo build`, if the tests start the real binary.
    pub build: Option<Vec<&'a str>>,
    /// The arguments of the runner.
    pub test: Vec<&'a str>,
}

/// The sample guests that the selected tests may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guests {
    None,
    QuickTier,
    All,
}

impl<'a> Selection<'a> {
    pub fn parse(root: &Path, arguments: &[&'a str]) -> Result<Self> {
        let is_option = |argument: &&str| ["--all", "--remaining"].contains(argument);
        if let Some(option) = arguments.iter().copied().find(is_option) {
            ensure!(arguments.len() == 1, "`{option}` takes no other arguments; a filter without it searches all tests");
        }
        let (mut selection, rest) = match *arguments {
            [] => (Self::workspace(Some(Tier::Quick)), &[][..]),
            ["--remaining"] => (Self::workspace(Some(Tier::Remaining)), &[][..]),
            ["--all"] => (Self::workspace(None), &[][..]),
            ["--test", program, ref rest @ ..] => (Self::program(root, program), rest),
            ["--lib", name, ref rest @ ..] if !name.starts_with('-') => (Self::unit_tests(root, name)?, rest),
            ref rest => (Self::workspace(None), rest),
        };
        selection.test.extend(rest);
        Ok(selection)
    }

    /// The flags `--bins` and `--lib` would also build programs that no test needs.
    fn workspace(tier: Option<Tier>) -> Self {
        Self {
            tier,
            guests: if tier == Some(Tier::Quick) { Guests::QuickTier } else { Guests::All },
            build: Some(vec!["--workspace", "--bin", "shoal", "--tests"]),
            test: vec!["--workspace", "--tests"],
        }
    }

    fn program(root: &Path, program: &'a str) -> Self {
        let is_in = |package: &str| {
            let path = root.join(package).join("tests").join(program);
            path.is_dir() || path.with_extension("rs").is_file()
        };
        let guests = if is_in("tests/cluster") {
            Guests::All
        } else if is_in("crates/runtime") {
            Guests::QuickTier
        } else {
            Guests::None
        };
        let starts_binary = is_in("tests/cluster") || is_in("tests/cli");
        let build = starts_binary.then(|| vec!["--workspace", "--bin", "shoal", "--test", program]);
        Self { tier: None, guests, build, test: vec!["--workspace", "--test", program] }
    }

    fn unit_tests(root: &Path, name: &'a str) -> Result<Self> {
        let directory = root.join("crates").join(name);
        let test = if directory.join("src/lib.rs").is_file() {
            // `shoal` has no library, and its dependencies have all features.
            vec!["--package", name, "--package", "shoal", "--lib"]
        } else if directory.is_dir() {
            vec!["--workspace", "--bin", name]
        } else {
            bail!("there is no crate `{name}`: name a directory of crates/");
        };
        Ok(Self { tier: None, guests: Guests::None, build: None, test })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process;

    fn parse(arguments: &str) -> Result<Selection<'_>> {
        Selection::parse(&process::root(), &arguments.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn builds_only_what_the_selection_needs() {
        let check = |arguments: &str, guests: Guests, build: Option<&str>, test: &str| {
            let selection = parse(arguments).expect("a selection");
            assert_eq!(selection.guests, guests, "{arguments}");
            assert_eq!(selection.build.map(|build| build.join(" ")).as_deref(), build, "{arguments}");
            assert_eq!(selection.test.join(" "), test, "{arguments}");
        };
        let everything = Some("--workspace --bin shoal --tests");
        check("", Guests::QuickTier, everything, "--workspace --tests");
        check("--remaining", Guests::All, everything, "--workspace --tests");
        check("--all", Guests::All, everything, "--workspace --tests");
        check("walk", Guests::All, everything, "--workspace --tests walk");
        check("--test serving walk", Guests::All, Some("--workspace --bin shoal --test serving"), "--workspace --test serving walk");
        check("--test offline", Guests::None, Some("--workspace --bin shoal --test offline"), "--workspace --test offline");
        check("--test runtime", Guests::QuickTier, None, "--workspace --test runtime");
        check("--test scheduler", Guests::None, None, "--workspace --test scheduler");
        check("--lib gateway table", Guests::None, None, "--package gateway --package shoal --lib table");
        check("--lib xtask", Guests::None, None, "--workspace --bin xtask");
    }

    #[test]
    fn a_filter_searches_both_tiers() {
        let tiers = ["", "--remaining", "--all", "walk", "--test serving"].map(|arguments| parse(arguments).expect("a selection").tier);
        assert_eq!(tiers, [Some(Tier::Quick), Some(Tier::Remaining), None, None, None]);
    }

    #[test]
    fn refuses_what_it_would_otherwise_ignore() {
        for arguments in ["--lib gatway", "--remaining walk", "--test serving --all", "--all --remaining"] {
            assert!(parse(arguments).is_err(), "{arguments}");
        }
    }
}
