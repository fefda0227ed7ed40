//! The compile process: reads one artifact and writes its code, with limits for memory and time. Only it writes
//! the code directory, and it verifies the artifact again because the worker may be compromised.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Read},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
    process::ExitCode,
    time::Instant,
};

use model::{Code, id::Digest};
use runtime::{
    code_store::{self, CodeStore},
    compile::{self, Threads},
};
use rustix::process::{Resource, Rlimit, Signal};
use serde::{Deserialize, Serialize};

use super::{
    capabilities,
    limits::{CODE_BYTES_MAX, COMPILE_ADDRESS_BYTES_MAX, COMPILE_CPU_GRACE_SECONDS, COMPILE_CPU_SECONDS_MAX, COMPILE_NICE},
    node::Node,
    options::LogOptions,
    sandbox_process::{self, Hardening},
};

/// The configuration of a compile process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CompileConfig {
    pub digest: Digest,
    /// Use every core, because no other compilation runs.
    pub every_core: bool,
    /// Make the code readable for a worker with another user id.
    pub lend: bool,
    /// The process id of the supervisor; the compile process exits with it.
    pub parent: u32,
    pub log: LogOptions,
}

impl CompileConfig {
    pub fn of(node: &Node, digest: Digest) -> Self {
        Self {
            digest,
            // Without another compilation, a deployment waits for this one.
            every_core: node.compiles.available_permits() + 1 == crate::compile_memory::compilers_max(),
            lend: node.worker_user.is_some(),
            parent: std::process::id(),
            log: node.options.log.clone(),
        }
    }
}

/// The result that a compile process prints on its standard output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CompileOutput {
    /// The code is on disk.
    Compiled {
        /// How long it took, in milliseconds.
        millis: u64,
    },
    Failed {
        /// The error code, such as `E0301`.
        code: String,
        message: String,
        /// Whether a retry may succeed.
        passing: bool,
    },
}

pub fn run(config: &CompileConfig) -> anyhow::Result<ExitCode> {
    set_resource_limits()?;
    // If the kernel must kill a process of the node, then this one.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    // The worker has already logged missing protections for all children.
    let _ = Hardening { user: None, rules: sandbox_process::compile_rules(Node::child_data_directory()) }.apply();
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if rustix::process::getppid().is_none_or(|parent| parent.as_raw_nonzero().get().cast_unsigned() != config.parent) {
        anyhow::bail!("the supervisor is gone");
    }
    let output = compile_artifact(config, Node::child_data_directory());
    println!("{}", serde_json::to_string(&output)?);
    Ok(ExitCode::SUCCESS)
}

fn compile_artifact(config: &CompileConfig, data: &Path) -> CompileOutput {
    let start = Instant::now();
    let failed = |code: Code, message: String, passing| CompileOutput::Failed { code: code.into(), message, passing };
    let wasm = match read_artifact(&worker::Directories::new(data).artifact(config.digest)) {
        Ok(wasm) => wasm,
        Err(error) => return failed(Code::E0301, format!("reading artifact {}: {error}", config.digest), true),
    };
    // Not earlier: the artifact belongs to the user of the worker.
    if let Err(error) = capabilities::drop_all() {
        return failed(Code::E0301, format!("dropping the capabilities of the compile process: {error}"), true);
    }
    if Digest::of(&wasm) != config.digest {
        return failed(Code::E0209, format!("the file of artifact {} holds other bytes", config.digest), true);
    }
    let threads = if config.every_core { Threads::EveryCore } else { Threads::One };
    let store = CodeStore::new(worker::Directories::new(data).code());
    let code = match compile::compile(&wasm, threads, &store) {
        Ok(code) => code,
        Err(error) => return failed(error.code(), error.to_string(), false),
    };
    drop(wasm);
    let stored = store.put(&config.digest, &code);
    match stored.map_err(anyhow::Error::from).and_then(|path| make_readable(config, &path).map_err(anyhow::Error::from)) {
        Ok(()) => CompileOutput::Compiled { millis: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX) },
        Err(error) => failed(Code::E0406, format!("{error:#}"), true),
    }
}

fn make_readable(config: &CompileConfig, path: &Path) -> io::Result<()> {
    for path in code_store::shared_files(path)?.into_iter().chain([path.to_owned()]).filter(|_| config.lend) {
        // A change would make the worker verify a shared file again.
        if fs::metadata(&path)?.permissions().mode() & 0o777 != 0o444 {
            fs::set_permissions(path, Permissions::from_mode(0o444))?;
        }
    }
    Ok(())
}

/// Reads an artifact from a directory whose owner may be hostile: follows no link and limits the size.
fn read_artifact(path: &Path) -> io::Result<Vec<u8>> {
    let flags = (rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > api::limits::ARTIFACT_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not a file of an artifact's size"));
    }
    let mut bytes = Vec::new();
    file.take(api::limits::ARTIFACT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn set_resource_limits() -> rustix::io::Result<()> {
    let set = |resource, most: u64| rustix::process::setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) });
    set(Resource::As, COMPILE_ADDRESS_BYTES_MAX)?;
    // The soft limit ends the process with SIGXCPU; the hard one would look like a kill by the OOM killer.
    let most = COMPILE_CPU_SECONDS_MAX;
    rustix::process::setrlimit(Resource::Cpu, Rlimit { current: Some(most), maximum: Some(most + COMPILE_CPU_GRACE_SECONDS) })?;
    set(Resource::Fsize, CODE_BYTES_MAX)?;
    set(Resource::Core, 0)?;
    rustix::process::nice(COMPILE_NICE).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(digest: Digest) -> CompileConfig {
        CompileConfig { digest, every_core: false, lend: true, parent: 1, log: LogOptions::default() }
    }

    fn data() -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir_all(data.path().join("worker/incoming")).unwrap();
        fs::create_dir_all(data.path().join("code")).unwrap();
        data
    }

    #[track_caller]
    fn check_failure(output: CompileOutput, expected: &str, expected_passing: bool) {
        match output {
            CompileOutput::Failed { code, passing, .. } => assert_eq!((code.as_str(), passing), (expected, expected_passing)),
            CompileOutput::Compiled { .. } => panic!("compiled"),
        }
    }

    #[test]
    fn rejects_missing_or_modified_artifact() {
        let data = data();
        let digest = Digest::of(b"expected");
        check_failure(compile_artifact(&config(digest), data.path()), "E0301", true);
        let path = worker::Directories::new(data.path()).artifact(digest);
        fs::write(&path, b"something else").unwrap();
        check_failure(compile_artifact(&config(digest), data.path()), "E0209", true);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", &path).unwrap();
        check_failure(compile_artifact(&config(digest), data.path()), "E0301", true);
    }

    #[test]
    fn rejects_core_module_permanently() {
        let data = data();
        let module = b"\0asm\x01\0\0\0";
        let digest = Digest::of(module);
        fs::write(worker::Directories::new(data.path()).artifact(digest), module).unwrap();
        check_failure(compile_artifact(&config(digest), data.path()), "E0202", false);
        assert_eq!(fs::read_dir(data.path().join("code")).unwrap().count(), 0);
    }
}
