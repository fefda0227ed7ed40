//! The command line of `shoal` on one machine or on the laptop. Must never see the settings or the contexts of the user who runs the rehearsal.

use std::{
    fs,
    io::{Seek, Write},
    path::PathBuf,
    process::{Command, Stdio},
    sync::Arc,
};

use anyhow::{Context, Result};
use harness::signals;
use serde_json::Value;

use super::network::Namespace;
use crate::process;

/// The data directory of a node, below the directory of its machine.
pub const DATA_DIRECTORY: &str = "data";

#[derive(Clone)]
pub struct Shell {
    /// The installed `shoal`.
    pub program: PathBuf,
    /// The working directory.
    pub directory: PathBuf,
    /// `None` on the laptop.
    pub namespace: Option<Arc<Namespace>>,
}

impl Shell {
    /// `shoal LINE`; no word of `line` has a space. Words like `NAME=VALUE` at its start are environment variables.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        let variables: Vec<_> = line.split_whitespace().map_while(|word| word.split_once('=')).collect();
        command.args(line.split_whitespace().skip(variables.len())).current_dir(&self.directory).stdin(Stdio::null());
        for (name, _) in std::env::vars_os().filter(|(name, _)| name != "SHOAL_LOG" && name.to_string_lossy().starts_with("SHOAL_")) {
            command.env_remove(name);
        }
        command.envs(variables).env("XDG_CONFIG_HOME", self.directory.join("config"));
        if let Some(namespace) = &self.namespace {
            command.env("SHOAL_DATA_DIR", self.directory.join(DATA_DIRECTORY));
            namespace.run_inside(&mut command);
        }
        signals::end_with_parent(&mut command);
        command
    }

    /// The output of `shoal LINE`, which must succeed.
    pub fn run(&self, line: &str) -> Result<String> {
        process::output(&mut self.command(line))
    }

    /// The same with `input` on standard input.
    pub fn pipe(&self, input: &str, line: &str) -> Result<String> {
        let mut file = tempfile::tempfile_in(&self.directory)?;
        file.write_all(input.as_bytes())?;
        file.rewind()?;
        process::output(self.command(line).stdin(file))
    }

    /// The output of `shoal LINE -o json`.
    pub fn json(&self, line: &str) -> Result<Value> {
        serde_json::from_str(&self.run(&format!("{line} -o json"))?).with_context(|| format!("`shoal {line}` printed no JSON"))
    }

    /// The objects of a command that lists.
    pub fn list(&self, line: &str) -> Result<Vec<Value>> {
        serde_json::from_value(self.json(line)?["items"].take()).with_context(|| format!("`shoal {line}` printed no list"))
    }

    /// Applies `manifest`, whose paths are relative to the working directory.
    pub fn apply(&self, manifest: &str) -> Result<()> {
        // Another scene may apply at the same time.
        let mut file = tempfile::Builder::new().prefix("manifest").suffix(".yaml").tempfile_in(&self.directory)?;
        file.write_all(manifest.as_bytes())?;
        process::output(self.command("apply --accept-permissions -f").arg(file.path())).map(drop)
    }

    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        let path = self.directory.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&self.directory))?;
        fs::write(&path, contents).with_context(|| format!("writing {}", path.display()))
    }

    /// Copies a file to another machine, with its mode.
    pub fn copy_to(&self, name: &str, other: &Self) -> Result<()> {
        fs::copy(self.directory.join(name), other.directory.join(name)).map(drop).with_context(|| format!("copying {name}"))
    }
}
