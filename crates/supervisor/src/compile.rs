//! The compile process: compiles a component or one shared module, with limits for memory and time.
//!
//! Its input may take it over, so it can write nothing but the open file that the supervisor stores under the digest of that input.
//! It verifies this digest before it parses any code, because the worker, or the process that named a module, may be compromised.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    process::ExitCode,
};

use model::{Code, dependency::Composition, id::Digest};
use runtime::{
    EngineKind,
    code_store::CodeStore,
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
    sockets::InheritedDescriptors,
};

/// The name of the descriptor to which a compile process writes its code.
pub const CODE_DESCRIPTOR: &str = "code";

/// The configuration of a compile process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CompileConfig {
    pub artifact: Digest,
    /// Compile only this part of the artifact.
    pub module: Option<ModuleSource>,
    /// Use every core, because no other compilation runs.
    pub every_core: bool,
    /// The process id of the worker whose requests have priority. Without it the compiler runs at normal priority.
    pub yields_to: Option<u32>,
    /// The process id of the supervisor; the compile process exits with it.
    pub parent: u32,
    pub log: LogOptions,
}

/// A shared module in an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ModuleSource {
    pub digest: Digest,
    pub range: Range<u64>,
    #[serde(with = "EngineName")]
    pub kind: EngineKind,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "EngineKind")]
enum EngineName {
    Wasi02,
    Wasi03,
}

impl CompileConfig {
    pub fn of(node: &Node, artifact: Digest, module: Option<ModuleSource>, yields_to: Option<u32>) -> Self {
        Self {
            artifact,
            module,
            // Without another compilation, a deployment waits for this one.
            every_core: node.compiles.available_permits() + 1 == crate::compile_memory::compilers_max(),
            yields_to,
            parent: std::process::id(),
            log: node.options.log.clone(),
        }
    }

    /// The digest of all that the process parses, under which its code is stored.
    pub fn digest(&self) -> Digest {
        self.module.as_ref().map_or(self.artifact, |module| module.digest)
    }
}

/// The result that a compile process prints on its standard output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CompileOutput {
    /// The code is written.
    Compiled {
        #[serde(with = "EngineName")]
        kind: EngineKind,
        /// The shared modules that have no code yet.
        missing: Vec<ModuleSource>,
    },
    Failed {
        /// The error code, such as `E0301`.
        code: String,
        message: String,
        /// Whether a retry may succeed.
        passing: bool,
    },
}

/// What a compile process reads before it gives up its access to files.
struct Input {
    wasm: Vec<u8>,
    /// Set if `wasm` is a composition, with the bytes of its parts.
    composed: Option<(Composition, Vec<Vec<u8>>)>,
}

pub fn run(config: &CompileConfig, mut inherited: InheritedDescriptors) -> anyhow::Result<ExitCode> {
    let code_file = File::from(inherited.fd(CODE_DESCRIPTOR)?);
    set_resource_limits()?;
    if config.yields_to.is_some() {
        rustix::process::nice(COMPILE_NICE)?;
    }
    // If the kernel must kill a process of the node, then this one.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if rustix::process::getppid().is_none_or(|parent| parent.as_raw_nonzero().get().cast_unsigned() != config.parent) {
        anyhow::bail!("the supervisor is gone");
    }
    let data = Node::child_data_directory();
    let wasm = read_source(config, data);
    let rules = if config.module.is_some() { sandbox_process::system_rules() } else { sandbox_process::component_compile_rules(data) };
    // The worker has already logged missing protections for all children.
    let _ = Hardening { user: None, rules }.apply();
    let output = compile_source(config, wasm, data, &code_file);
    println!("{}", serde_json::to_string(&output)?);
    Ok(ExitCode::SUCCESS)
}

fn compile_source(config: &CompileConfig, wasm: io::Result<Input>, data: &Path, code_file: &File) -> CompileOutput {
    let failed = |code: Code, message: String, passing| CompileOutput::Failed { code: code.into(), message, passing };
    let Input { wasm, composed } = match wasm {
        Ok(input) => input,
        Err(error) => return failed(Code::E0301, format!("reading artifact {}: {error}", config.artifact), true),
    };
    // Not earlier: the artifact belongs to the user of the worker.
    if let Err(error) = capabilities::drop_all() {
        return failed(Code::E0301, format!("dropping the capabilities of the compile process: {error}"), true);
    }
    let is_intact = |(composition, parts): &(Composition, Vec<Vec<u8>>)| composition.parts().eq(parts.iter().map(|part| Digest::of(part)));
    if Digest::of(&wasm) != config.digest() || !composed.as_ref().is_none_or(is_intact) {
        return failed(Code::E0209, format!("the file of artifact {} does not match its digest", config.artifact), true);
    }
    let threads = if config.every_core { Threads::EveryCore } else { Threads::One };
    let store = CodeStore::new(worker::Directories::new(data).code());
    let compiled = match (&config.module, composed) {
        (Some(module), _) => compile::compile_module(&wasm, module.kind, threads),
        (None, Some((composition, parts))) => compile::compile_composition(&composition, parts, threads, &store),
        (None, None) => compile::compile(&wasm, threads, &store),
    };
    let code = match compiled {
        Ok(code) => code,
        Err(error) => return failed(error.code(), error.to_string(), false),
    };
    drop(wasm);
    if let Err(error) = code.write_to(code_file) {
        return failed(Code::E0406, format!("writing the code file of artifact {}: {error}", config.artifact), true);
    }
    let kind = code.kind;
    let missing = code.shared.into_iter().filter(|module| !module.is_stored);
    let missing = missing.map(|module| ModuleSource { digest: module.digest, range: module.range, kind }).collect();
    CompileOutput::Compiled { kind, missing }
}

/// Reads the artifact with its parts, or only the module.
fn read_source(config: &CompileConfig, data: &Path) -> io::Result<Input> {
    let directories = worker::Directories::new(data);
    let wasm = read_file(&directories.artifact(config.artifact), config.module.as_ref().map(|module| module.range.clone()))?;
    let Some(composition) = Composition::from_bytes(&wasm).filter(|_| config.module.is_none()) else {
        return Ok(Input { wasm, composed: None });
    };
    let parts = composition.parts().enumerate().map(|(index, _)| read_file(&directories.part(config.artifact, index), None));
    let parts = parts.collect::<io::Result<_>>()?;
    Ok(Input { wasm, composed: Some((composition, parts)) })
}

/// The owner of the directory may be hostile, so this follows no link and limits the size.
fn read_file(path: &Path, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
    let flags = (rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK).bits().cast_signed();
    let mut file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > api::limits::ARTIFACT_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not a regular file within the artifact size limit"));
    }
    let Range { start, end } = range.unwrap_or(0..metadata.len());
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(end.min(metadata.len()).saturating_sub(start)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn set_resource_limits() -> rustix::io::Result<()> {
    let set = |resource, most: u64| rustix::process::setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) });
    set(Resource::As, COMPILE_ADDRESS_BYTES_MAX)?;
    // The soft limit ends the process with SIGXCPU; the hard one would look like a kill by the OOM killer.
    let most = COMPILE_CPU_SECONDS_MAX;
    rustix::process::setrlimit(Resource::Cpu, Rlimit { current: Some(most), maximum: Some(most + COMPILE_CPU_GRACE_SECONDS) })?;
    set(Resource::Fsize, CODE_BYTES_MAX)?;
    set(Resource::Core, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MODULE: &[u8] = b"\0asm\x01\0\0\0";

    fn config(artifact: Digest) -> CompileConfig {
        CompileConfig { artifact, module: None, every_core: false, yields_to: None, parent: 1, log: LogOptions::default() }
    }

    fn compile_artifact(config: &CompileConfig, data: &Path) -> CompileOutput {
        compile_source(config, read_source(config, data), data, &tempfile::tempfile().unwrap())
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
        let digest = Digest::of(MODULE);
        fs::write(worker::Directories::new(data.path()).artifact(digest), MODULE).unwrap();
        check_failure(compile_artifact(&config(digest), data.path()), "E0202", false);
    }

    #[test]
    fn compiles_a_module_only_from_the_bytes_of_its_digest() {
        let (data, kind) = (data(), EngineKind::Wasi03);
        let wasm = [b"head", MODULE, b"tail"].concat();
        let artifact = Digest::of(&wasm);
        fs::write(worker::Directories::new(data.path()).artifact(artifact), wasm).unwrap();
        let compile = |digest, range| {
            let module = Some(ModuleSource { digest, range, kind });
            compile_artifact(&CompileConfig { module, ..config(artifact) }, data.path())
        };
        assert_eq!(compile(Digest::of(MODULE), 4..12), CompileOutput::Compiled { kind, missing: Vec::new() });
        check_failure(compile(Digest::of(b"the engine of another app"), 4..12), "E0209", true);
        check_failure(compile(Digest::of(MODULE), 4..u64::MAX), "E0209", true);
    }
}
