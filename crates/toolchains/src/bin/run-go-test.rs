//! For `go test -exec`: rewrites the jumps of a test program, and runs it in Node.js. See docs/design/go.md.

use std::{
    fs,
    process::{Command, ExitCode},
};

use anyhow::Context as _;

const RUNNER: &str = "
const wasi = new (require('node:wasi').WASI)({ version: 'preview1', args: process.argv.slice(1), env: process.env, preopens: { '/': '/' } });
const compiled = new WebAssembly.Module(require('node:fs').readFileSync(process.argv[1]));
process.exitCode = wasi.start(new WebAssembly.Instance(compiled, wasi.getImportObject()));";

fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let program = arguments.first().context("name the test program")?;
    fs::write(program, toolchains::go::with_direct_jumps(&fs::read(program)?)?)?;
    let mut node = Command::new("node");
    node.args(["--no-warnings", "--stack-size=7000", "--eval", RUNNER, "--"]).args(&arguments);
    Ok(if node.status().context("starting Node.js")?.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
