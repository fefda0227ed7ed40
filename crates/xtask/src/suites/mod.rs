//! `cargo xtask suites`: runs the test suites of the languages against Shoal's runtimes. The user provides each suite.

mod generated;
mod job;
mod node;
mod python;
mod test262;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{compatibility, process};

const HELP: &str = "usage: cargo xtask suites SUITE [DIR] [MODULE…] [--binary PROGRAM] [--failures FILE] [--write]

  test262 DIR   a checkout of tc39/test262: runs it on native builds of QuickJS with and without Shoal's changes, and fails
                if the changes break a test. It needs clang
  node DIR      the directory `test` of Node.js: runs the tests of the modules that Shoal offers
  python DIR    the directory `Lib/test` of CPython: runs the tests of the modules that Shoal replaces or patches
  modules       compares the resolution of generated packages, and the members of the built-in modules, with Node.js

A test counts only if it passes natively, so `node` must be Node.js 26, and `python3.14` must be in PATH.

  --binary PROGRAM  use this program instead of the debug build
  --failures FILE   list each failure with its kind and its first error [target/suite-failures.txt]
  --write           put the table of all modules into docs/reference/tested-programs.md";

/// An error with one of these texts names what is missing, or ends the program. Any other failure may be a silent wrong result.
const LOUD: [&str; 16] = [
    "is not available in Shoal",
    "ERR_NOT_SUPPORTED",
    "not a function",
    "not a constructor",
    "is not defined",
    "Cannot find module",
    "not implemented",
    "a sandbox ",
    "Not supported",
    "NotImplementedError",
    "has no attribute",
    "No module named",
    "E030",
    "E0313",
    "Error: [Errno",
    "MemoryError",
];

/// The test gives bad input, and gets another error or none.
const OF_ERRORS: [&str; 9] = [
    "Missing expected",
    "not raised",
    "not triggered",
    "ERR_INVALID_",
    "ERR_OUT_OF_RANGE",
    "ERR_UNKNOWN_ENCODING",
    "cannot convert symbol",
    "Comparison {",
    "did not match the regular",
];

#[derive(Default)]
struct Options {
    /// The suite, its directory, and the modules.
    words: Vec<String>,
    binary: Option<PathBuf>,
    failures: Option<PathBuf>,
    writes: bool,
}

/// A test that passes natively.
struct Outcome {
    module: String,
    test: String,
    /// The output, if it fails on Shoal.
    failure: Option<String>,
}

pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    if arguments.is_empty() || arguments.iter().any(|word| word == "--help") {
        println!("{HELP}");
        return Ok(());
    }
    let options = parse(arguments)?;
    let node = || job::Node::start(options.binary.clone().map_or_else(|| process::build_debug(root, "shoal"), Ok)?);
    let runners = root.join("tests/suites");
    let (title, outcomes) = match &options.words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["test262", directory] => return test262::run(root, &std::path::absolute(directory)?, options.writes),
        ["node", directory, modules @ ..] => ("module of Node.js", node::run(&node()?, &runners, Path::new(directory), modules)?),
        ["python", directory, modules @ ..] => ("module of CPython", python::run(&node()?, &runners, Path::new(directory), modules)?),
        ["modules"] => ("generated cases", generated::run(&node()?, &runners)?),
        _ => bail!("name a suite and its directory; see `cargo xtask suites --help`"),
    };
    let path = options.failures.unwrap_or_else(|| process::target_directory(root).join("suite-failures.txt"));
    let line = |outcome: &Outcome| {
        let failure = outcome.failure.as_ref()?;
        Some(format!("{} {}: {:.900}\n", kind_of(failure), outcome.test, failure.split_whitespace().collect::<Vec<_>>().join(" ")))
    };
    fs::write(&path, outcomes.iter().filter_map(line).collect::<String>()).with_context(|| format!("writing {}", path.display()))?;
    eprintln!("suites: {} lists the failures", path.display());
    compatibility::report(
        root,
        compatibility::SUITES_PAGE,
        &format!("| {title} | tests | passed | loud | other error | silent |"),
        &rows(&outcomes),
        options.writes,
    )
}

fn parse(arguments: &[String]) -> Result<Options> {
    let (mut options, mut words) = (Options::default(), arguments.iter());
    while let Some(word) = words.next() {
        let mut path = || -> Result<_> { Ok(Some(std::path::absolute(words.next().with_context(|| format!("{word} needs a path"))?)?)) };
        match word.as_str() {
            "--binary" => options.binary = path()?,
            "--failures" => options.failures = path()?,
            "--write" => options.writes = true,
            _ if word.starts_with('-') => bail!("`{word}` is not a flag; see `cargo xtask suites --help`"),
            _ => options.words.push(word.clone()),
        }
    }
    ensure!(!options.writes || options.words.len() <= 2, "--write needs all modules; remove their names");
    Ok(options)
}

fn kind_of(failure: &str) -> &'static str {
    let has_any = |texts: &[&str]| texts.iter().any(|text| failure.contains(text));
    match (has_any(&LOUD), has_any(&OF_ERRORS)) {
        (true, _) => "loud",
        (false, true) => "error",
        (false, false) => "silent",
    }
}

fn rows(outcomes: &[Outcome]) -> Vec<String> {
    let mut modules: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for outcome in outcomes {
        modules.entry(&outcome.module).or_default().push(outcome.failure.as_deref().map_or("passed", kind_of));
    }
    let row = |(module, kinds): (&str, Vec<&str>)| {
        let counts = ["passed", "loud", "error", "silent"].map(|wanted| kinds.iter().filter(|kind| **kind == wanted).count().to_string());
        format!("| {module} | {} | {} |", kinds.len(), counts.join(" | "))
    };
    modules.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_counted_by_their_kind() {
        let failures = [None, Some("fs.symlink is not available in Shoal"), Some("Missing expected exception"), Some("1 !== 2"), Some("")];
        let outcomes =
            failures.map(|failure| Outcome { module: "fs".to_owned(), test: String::new(), failure: failure.map(str::to_owned) });
        assert_eq!(rows(&outcomes), ["| fs | 5 | 1 | 1 | 1 | 2 |"]);
    }
}
