//! Runs Cargo and rustc for WASI.

use std::{
    fs,
    io::{self, BufRead as _, BufReader},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use anyhow::Context as _;
use model::id::Digest;

use super::{
    diagnostics::Diagnostics,
    graph::{self, Graph},
    installation::TARGET,
    workspace::Program,
};
use crate::{
    cache::{Carried, prepare, run},
    error::Error,
};

/// Tokio has sockets on WASI only with `tokio_unstable`. The stack has the size that Tokio gives to its threads.
/// Cargo joins the flags of a `cfg` table with the project's `[target.wasm32-wasip2]`, and then ignores `build.rustflags`.
const FLAGS: &str = r#"target.'cfg(target_os = "wasi")'.rustflags=["--cfg", "tokio_unstable", "-Clink-arg=-zstack-size=2097152"]"#;

const START: Carried = ("start.rs", include_bytes!("../../rust/start.rs"));

const WRAPPER: Carried = ("rustc", b"#!/bin/sh\nexec \"$@\"\n");

/// The functions of the C library that `START` wraps.
const WRAPPED: [&str; 5] = ["open", "stat", "lstat", "opendir", "realpath"];

/// Cargo for one program, with `sources` in place of the registry.
pub struct Cargo<'a> {
    pub program: &'a Program,
    pub features: &'a [String],
    /// The root of the workspace.
    pub root: &'a Path,
    pub work: &'a Path,
    pub sources: &'a Path,
}

impl Cargo<'_> {
    /// The crates that become part of the program.
    pub fn graph(&self) -> Result<Graph, Error> {
        self.tree("normal")
    }

    pub fn needs_c_compiler(&self) -> Result<bool, Error> {
        let is_chosen = ["CC_wasm32_wasip2", "CC_wasm32-wasip2"].iter().any(|name| std::env::var_os(name).is_some());
        Ok(!is_chosen && self.tree("normal,build")?.contains("cc"))
    }

    /// Returns the path of the component. `c_tools` is the directory of the C compiler.
    pub fn build(&self, c_tools: Option<&Path>, graph: &Graph) -> Result<PathBuf, Error> {
        let mut cargo = self.command("rustc");
        cargo.args(["--release", "--config", "profile.release.incremental=true", "--message-format=json", "--target-dir"]).arg(self.work);
        cargo.args([if self.program.is_example { "--example" } else { "--bin" }, &self.program.name]);
        cargo.arg("--").arg(format!("-Clink-arg={}", self.start_object()?.display()));
        cargo.env("RUSTC_WORKSPACE_WRAPPER", self.wrapper()?);
        cargo.args(WRAPPED.map(|function| format!("-Clink-arg=--wrap={function}")));
        if let Some(tools) = c_tools {
            cargo.env("CC_wasm32_wasip2", tools.join("clang")).env("AR_wasm32_wasip2", tools.join("ar"));
        }
        // With `-pthread`, which aws-lc passes, `errno` is thread-local. In wasi-libc it is not, and the linker computes a wrong address.
        cargo.env("CFLAGS_wasm32_wasip2", format!("{} -no-pthread", std::env::var("CFLAGS_wasm32_wasip2").unwrap_or_default()));
        // SQLite sorts in memory, because it has a directory for temporary files only with a Volume.
        cargo.env("LIBSQLITE3_FLAGS", format!("-DSQLITE_TEMP_STORE=3 {}", std::env::var("LIBSQLITE3_FLAGS").unwrap_or_default()));

        let mut process = cargo.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("starting Cargo")?;
        let (messages, status_lines) = process.stdout.take().zip(process.stderr.take()).expect("both are piped");
        let (mut diagnostics, mut of_scripts) = (Diagnostics::default(), Diagnostics::default());
        thread::scope(|scope| {
            scope.spawn(|| show(status_lines, |line| of_scripts.read_status(line)));
            show(messages, |line| diagnostics.read_message(line));
        });
        let is_built = process.wait().context("waiting for Cargo")?.success();
        match diagnostics.executable.take() {
            Some(component) if is_built => Ok(component),
            _ => {
                let log = self.work.join("errors.log");
                fs::write(&log, format!("{}{}", diagnostics.withheld, of_scripts.withheld)).context("writing the errors of Cargo")?;
                Err(diagnostics.or(of_scripts).failure(&self.program.name, graph, &log))
            }
        }
    }

    fn tree(&self, edges: &str) -> Result<Graph, Error> {
        let mut tree = self.command("tree");
        tree.args(["--edges", edges, "--edges=no-proc-macro", "--prefix=depth", "--color=never", "--format", graph::FORMAT]);
        let output = tree.stderr(Stdio::inherit()).output().context("starting Cargo")?;
        if !output.status.success() {
            return Err(Error::new(format!("Cargo cannot list the crates of {}", self.program.name), "see its errors above"));
        }
        Ok(Graph::parse(&String::from_utf8_lossy(&output.stdout)))
    }

    fn command(&self, verb: &str) -> Command {
        let directory = toml::Value::from(self.sources.to_string_lossy().as_ref());
        let settings = [r#"source.crates-io.replace-with="shoal""#, &format!("source.shoal.directory={directory}"), FLAGS];
        let mut cargo = Command::new("cargo");
        cargo.args([verb, "--locked", "--target", TARGET]).args(settings.iter().flat_map(|setting| ["--config", setting]));
        cargo.args(self.features.iter().chain(&self.program.required_features).flat_map(|feature| ["--features", feature]));
        // In the root of a workspace, Cargo would select its `default-members`.
        cargo.arg("--package").arg(&self.program.package_id);
        // They are meant for the machine, and would replace `FLAGS`.
        cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
        cargo.current_dir(&self.program.directory).stdin(Stdio::null());
        cargo
    }

    /// In a shared target directory, Cargo takes equally named packages of two checkouts for one, and may return the wrong program.
    /// It keeps them apart if their wrappers have different paths.
    fn wrapper(&self) -> anyhow::Result<PathBuf> {
        let parent = self.work.join("wrappers").join(Digest::of(self.root.as_os_str().as_encoded_bytes()).short());
        let set_up = |directory: &Path| Ok(fs::set_permissions(directory.join(WRAPPER.0), fs::Permissions::from_mode(0o755))?);
        Ok(prepare(&parent, &[WRAPPER], set_up)?.join(WRAPPER.0))
    }

    fn start_object(&self) -> anyhow::Result<PathBuf> {
        // A build runs in the directory of the manifest, to which `files` are relative.
        let current = std::env::current_dir()?;
        let project = if self.program.directory.starts_with(&current) { &current } else { &self.program.directory };
        let directory = prepare(&self.work.join("start"), &[START, ("project", project.as_os_str().as_encoded_bytes())], |directory| {
            let mut rustc = Command::new("rustc");
            rustc.args(["--edition=2024", "--crate-type=lib", "--emit=obj", "-O", "--target", TARGET, "--out-dir"]).arg(directory);
            run(rustc.arg(directory.join(START.0)).current_dir(&self.program.directory))
        })?;
        Ok(directory.join("start.o"))
    }
}

/// Prints what `filter` returns for each line of `output`.
fn show(output: impl io::Read, mut filter: impl FnMut(&str) -> Option<String>) {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    for text in lines.filter_map(|line| filter(&String::from_utf8_lossy(&line))) {
        let _ = io::Write::write_all(&mut io::stderr(), text.as_bytes());
    }
}
