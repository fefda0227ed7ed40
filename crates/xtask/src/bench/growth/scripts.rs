//! Operations that are shell scripts, each on a new node. They use the functions of prelude.sh.

use std::{
    fs,
    mem::MaybeUninit,
    path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use harness::registry::Registry;

use super::{Cost, cpu_millis};
use crate::{bench::server::Bench, guests, process};

const GUESTS: [&str; 4] = ["hello", "busy", "task", "wiki"];

/// What a script calls. Only with the CLI does the script's own CPU time count, because the other clients are curl.
#[derive(Clone, Copy, PartialEq)]
pub enum Interface {
    Cli,
    Api,
    Gateway,
}

/// Scripts that run in this order, in one directory.
#[derive(Clone, Copy)]
pub struct Script {
    pub prepare: &'static str,
    /// The measured script.
    pub work: &'static str,
    /// Fails if the result is wrong. The file `output` has what `work` has printed.
    pub check: &'static str,
    /// Its description and its script.
    pub baseline: (&'static str, &'static str),
}

impl Script {
    pub fn measure(&self, bench: &Bench, interface: Interface, size: u32) -> Result<Cost> {
        if ["$GUESTS", "$HELLO", "$(wiki"].iter().any(|word| self.prepare.contains(word)) {
            guests::build_named(&process::root(), &GUESTS)?;
        }
        let (server, home) = (bench.start()?, tempfile::tempdir()?);
        let registry = self.prepare.contains("$LIBRARY").then(|| Registry::start(home.path(), None)).transpose()?;
        let directory = home.path().join("project");
        fs::create_dir(&directory)?;
        let api = format!("http://{}", server.api);
        let paths = [
            ("SHOAL", path::absolute(&bench.shoal)?),
            ("GUESTS", bench.guests.clone()),
            ("DATA", server.directory.path().join("data")),
            ("XDG_CACHE_HOME", home.path().join("cache")),
        ];
        let run = |step: &str, script: &str| {
            // The script is a variable, so that an error does not quote it.
            let mut bash = Command::new("bash");
            bash.args(["-c", r#"eval "$SCRIPT""#]).env("SCRIPT", [include_str!("prelude.sh"), script].concat()).envs(paths.clone());
            bash.envs([("SHOAL_SERVER", &api), ("API", &api), ("GATEWAY", &server.http), ("N", &size.to_string())]);
            bash.env("REGISTRY", registry.as_ref().map_or("", |registry| &registry.host));
            process::output(bash.current_dir(&directory).stdin(Stdio::null())).with_context(|| format!("running the {step}"))
        };
        let timed = |step, script| {
            let before = reaped_millis();
            let (node, output) = cpu_millis(server.process.id(), || run(step, script))?;
            anyhow::Ok((node + if interface == Interface::Cli { reaped_millis() - before } else { 0.0 }, output))
        };
        run("preparation", self.prepare)?;
        let (millis, output) = timed("operation", self.work)?;
        fs::write(directory.join("output"), output)?;
        run("check", self.check)?;
        Ok(Cost { millis, baseline_millis: timed("baseline", self.baseline.1)?.0 })
    }
}

/// The CPU time of all commands that have ended. `/proc` has it only in ticks of 10 ms.
fn reaped_millis() -> f64 {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes only to `usage`, for which zeros are valid too.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_CHILDREN, usage.as_mut_ptr());
        usage.assume_init()
    };
    [usage.ru_utime, usage.ru_stime].iter().map(|time| time.tv_sec as f64 * 1e3 + time.tv_usec as f64 / 1e3).sum()
}
