//! Compiles components to machine code. Runs in its own process, never in one that serves requests: hostile input can
//! use unlimited time and memory.

use inspect::{
    compose::{ComposeError, compose},
    shared_modules,
};
use model::{Code, dependency::Composition, id::Digest};

use crate::{
    code_store::CodeStore,
    engine::{self, EngineKind},
    limits,
};

pub use crate::{
    code_store::{Compiled, SharedModule},
    engine::Threads,
};

/// Magic bytes of WebAssembly files.
const MAGIC: &[u8] = b"\0asm";

/// The layer field of core modules, after magic and version.
const LAYER_MODULE: [u8; 2] = [0, 0];

/// Why an artifact cannot be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// Not WebAssembly, truncated or invalid.
    #[error("the artifact is not a valid WebAssembly component: {reason}")]
    Invalid {
        /// What is invalid.
        reason: String,
    },
    /// A core module instead of a component.
    #[error("the artifact is a core module, not a component; wrap it with `wasm-tools component new`")]
    CoreModule,
    /// A dependency does not fit its component.
    #[error(transparent)]
    Compose(#[from] ComposeError),
    /// The component is valid, but the compiler failed.
    #[error("compiling the component: {reason}")]
    Failed {
        /// The compiler's message.
        reason: String,
    },
}

impl CompileError {
    /// The error code, see docs/reference/errors.
    pub fn code(&self) -> Code {
        match self {
            Self::Invalid { .. } => Code::E0201,
            Self::CoreModule => Code::E0202,
            Self::Compose(_) => Code::E0217,
            Self::Failed { .. } => Code::E0301,
        }
    }
}

/// Compiles a component for the engine it needs, without its shared modules. Blocks: 0.3 s for a small component.
pub fn compile(wasm: &[u8], threads: Threads, store: &CodeStore) -> Result<Compiled, CompileError> {
    check_header(wasm)?;
    let kind = if inspect::needs_concurrency(wasm) { EngineKind::Wasi03 } else { EngineKind::Wasi02 };
    let engine = compiling_engine(kind, threads)?;
    // If the parts are refused, the error must name offsets of the user's file.
    let parts = shared_modules::unbundle(wasm).and_then(|parts| Some((engine.precompile_component(&parts.component).ok()?, parts.modules)));
    let (bytes, modules) = match parts {
        Some(parts) => parts,
        None => (engine.precompile_component(wasm).map_err(|error| classify_error(&error))?, Vec::new()),
    };
    let share = |module: &[u8]| {
        let digest = Digest::of(module);
        // `module` is a part of `wasm`.
        let start = (module.as_ptr().addr() - wasm.as_ptr().addr()) as u64;
        SharedModule { digest, range: start..start + module.len() as u64, is_stored: store.has_intact(&digest, kind) }
    };
    let shared = modules.into_iter().map(share).collect();
    let needs = inspect::sandbox_requirements(wasm).map_err(|error| CompileError::Invalid { reason: format!("it {error}") })?;
    let kept_bytes = needs.records.saturating_mul(limits::RECORD_BYTES);
    let host_bytes = u32::try_from(kept_bytes.saturating_sub(limits::METADATA_BYTES_FREE)).unwrap_or(u32::MAX);
    Ok(Compiled { kind, bytes, host_bytes, shared })
}

/// Composes and compiles a component with its dependencies. `parts` are the artifacts of [`Composition::parts`].
pub fn compile_composition(
    composition: &Composition,
    parts: Vec<Vec<u8>>,
    threads: Threads,
    store: &CodeStore,
) -> Result<Compiled, CompileError> {
    let wasm = compose(composition, &parts)?;
    drop(parts);
    compile(&wasm, threads, store)
}

/// Compiles a [`SharedModule`] for the engine of its component.
pub fn compile_module(wasm: &[u8], kind: EngineKind, threads: Threads) -> Result<Compiled, CompileError> {
    let bytes = compiling_engine(kind, threads)?.precompile_module(wasm).map_err(|error| classify_error(&error))?;
    Ok(Compiled { kind, bytes, host_bytes: 0, shared: Vec::new() })
}

fn compiling_engine(kind: EngineKind, threads: Threads) -> Result<wasmtime::Engine, CompileError> {
    engine::compiling_engine(kind, threads).map_err(|error| CompileError::Failed { reason: format!("{error:#}") })
}

fn check_header(wasm: &[u8]) -> Result<(), CompileError> {
    let invalid = |reason: &str| Err(CompileError::Invalid { reason: reason.to_owned() });
    match wasm {
        _ if !wasm.starts_with(MAGIC) => invalid("it does not start with the bytes of a WebAssembly file"),
        [_, _, _, _, _, _, layer @ ..] if layer.starts_with(&LAYER_MODULE) => Err(CompileError::CoreModule),
        _ if wasm.len() < 8 => invalid("it ends inside its header"),
        _ => Ok(()),
    }
}

/// wasmtime's errors are text: its parser and its validator use these prefixes.
fn classify_error(error: &wasmtime::Error) -> CompileError {
    let reason = format!("{error:#}");
    let invalid = ["failed to parse WebAssembly module", "Invalid input WebAssembly code"];
    if invalid.iter().any(|words| reason.contains(words)) { CompileError::Invalid { reason } } else { CompileError::Failed { reason } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(wasm: &[u8], code: &str, words: &str) {
        let error = compile(wasm, Threads::One, &CodeStore::new("")).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
        assert!(error.to_string().contains(words), "{error}");
    }

    #[test]
    fn distinguishes_invalid_artifacts() {
        check(b"", "E0201", "does not start");
        check(b"#!/bin/sh", "E0201", "does not start");
        check(b"\0asm\x0d\0", "E0201", "header");
        check(&wat::parse_str("(module)").unwrap(), "E0202", "wasm-tools component new");
        let component = wat::parse_str("(component (core module (func (export \"f\"))))").unwrap();
        check(&component[..component.len() - 3], "E0201", "out of bounds");
        check(&wat::parse_str("(component (core module (func i32.add drop)))").unwrap(), "E0201", "type mismatch");
    }

    #[test]
    fn admission_accepts_exactly_the_features_that_compile() {
        for (inside, missing_feature) in [
            ("(core module (func (drop (v128.const i64x2 0 0))))", None),
            ("(core module (func return_call 0))", None),
            ("(core module (memory 1) (memory 1))", None),
            ("(core module (type (struct)) (func (drop (struct.new 0))))", None),
            ("(core module (tag) (func (try_table (throw 0))))", None),
            ("(type (stream u8))", None),
            ("(type (map string u8))", None),
            (r#"(import "a" (implements "b:c/d") (instance))"#, None),
            ("(type (list u8 4))", Some("fixed-length")),
            ("(type (list error-context))", Some("error-context")),
            ("(core module (memory i64 1))", Some("memory64")),
            ("(core module (memory 1 1 shared))", Some("threads")),
            ("(core module (memory 1 (pagesize 1)))", Some("custom-page-sizes")),
            ("(core module (func atomic.fence))", Some("threads")),
            ("(core module (func try catch_all end))", Some("legacy-exceptions")),
            ("(core module (func i64.const 1 i64.const 1 i64.mul_wide_u drop drop))", Some("wide-arithmetic")),
        ] {
            let wasm = wat::parse_str(format!("(component {inside})")).unwrap();
            let compiled = compile(&wasm, Threads::One, &CodeStore::new("")).map(drop);
            match (missing_feature, inspect::inspect(&wasm), compiled) {
                (None, Ok(_), Ok(())) => {}
                (Some(expected), Err(inspect::InspectError::Unsupported { feature, .. }), Err(_)) if feature.contains(expected) => {}
                other => panic!("{inside}: {other:?}"),
            }
        }
    }

    #[test]
    fn compiles_component() {
        let component = wat::parse_str("(component (core module (func (export \"f\"))))").unwrap();
        for threads in [Threads::One, Threads::EveryCore] {
            let Compiled { kind, bytes, host_bytes, shared } = compile(&component, threads, &CodeStore::new("")).unwrap();
            assert!(kind == EngineKind::Wasi02 && !bytes.is_empty() && host_bytes == 0 && shared.is_empty());
        }
    }
}
