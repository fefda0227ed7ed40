//! `cargo xtask`: the development tasks of this repository. It depends on no product crate, so it builds quickly, even when the
//! product does not compile. The commands that start nodes exist only on Linux.

#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

#[cfg(target_os = "linux")]
mod bench;
#[cfg(target_os = "linux")]
mod compatibility;
#[cfg(target_os = "linux")]
mod conformance;
#[cfg(target_os = "linux")]
mod demo;
mod engines;
#[cfg(target_os = "linux")]
mod fleet;
mod fuzz;
mod guests;
#[cfg(target_os = "linux")]
mod overload;
mod package;
#[cfg(target_os = "linux")]
mod pebble;
mod process;
#[cfg(target_os = "linux")]
mod rehearse;
#[cfg(target_os = "linux")]
mod release;
mod simulate;
#[cfg(target_os = "linux")]
mod starters;
#[cfg(target_os = "linux")]
mod suites;
mod test;
mod tidy;

use std::{path::Path, process::ExitCode};

use anyhow::{Result, bail};

/// The output of `--help`.
const HELP: &str = "usage: cargo xtask COMMAND

  demo             build, start three nodes, deploy the drone tracker and fly drones until Ctrl-C; `demo --help` has details
  fleet --url URL  fly drones against the tracker and check that no report is lost; `fleet --help` has details
  test [--all]     build guests and binary, and run the quick tier or every test; `test --help` has details
  guests [NAME…]   build sample-apps/ for wasm32-wasip2, also where rustup cannot install the target
  package          build an archive that runs a node on a machine without Rust; `package --help` has details
  release          check, build, record and publish a release; `release --help` has details
  engines [NAME…]  build the engines of JavaScript and Python into your cache; `engines --help` has details
  tidy             check the rules of the repository: layers, sizes, documents
  simulate         simulate clusters with faults, in virtual time; `simulate --help` has details
  rehearse         run operational scenarios on three machines under traffic, as root; `rehearse --help` has details
  fuzz TARGET      run a fuzz target for a while; `fuzz --help` names them
  conformance DIR  run third-party components on a real node
  starters         compare the default projects of popular frameworks with native runs; `starters --help` has details
  suites SUITE     run test262, or the tests of Node.js or CPython, against the runtimes; `suites --help` has details
  bench            measure the figures of docs/benchmarks.md; `bench --help` has details";

/// The exit code of a wrong command line, as in sysexits.h.
const EXIT_USAGE: u8 = 64;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((name, rest)) = arguments.split_first() else {
        eprintln!("{HELP}");
        return ExitCode::from(EXIT_USAGE);
    };
    match dispatch(&process::root(), name, rest) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(root: &Path, name: &str, rest: &[String]) -> Result<()> {
    match name {
        #[cfg(target_os = "linux")]
        "demo" => demo::run(root, rest),
        #[cfg(target_os = "linux")]
        "fleet" => fleet::run(root, rest),
        "test" => test::run(root, rest),
        "guests" => guests::command(root, rest),
        "package" => package::run(root, rest),
        #[cfg(target_os = "linux")]
        "release" => release::run(root, rest),
        "engines" => engines::run(root, rest),
        "tidy" => tidy::run(root),
        #[cfg(target_os = "linux")]
        "conformance" => conformance::run(root, rest),
        #[cfg(target_os = "linux")]
        "starters" => starters::run(root, rest),
        #[cfg(target_os = "linux")]
        "suites" => suites::run(root, rest),
        "simulate" => simulate::run(root, rest),
        #[cfg(target_os = "linux")]
        "rehearse" => rehearse::run(root, rest),
        "fuzz" => fuzz::run(root, rest),
        #[cfg(target_os = "linux")]
        "bench" => bench::run(root, rest),
        "help" | "-h" | "--help" => {
            println!("{HELP}");
            Ok(())
        }
        _ => bail!("unknown command `{name}`\n\n{HELP}"),
    }
}
