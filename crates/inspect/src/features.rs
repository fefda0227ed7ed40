//! The WebAssembly features that Shoal runs. Admission and the engine both use this list.

use wasmparser::{BinaryReader, FunctionBody, Operator, WasmFeatures};

use crate::error::InspectError;

/// WebAssembly 3.0 and the component model with async, maps and labeled imports. A sandbox has one thread, and 64-bit memories would require bounds
/// checks. The list is part of the compatibility key: after a change, nodes compile all code again.
pub const WASM_FEATURES: WasmFeatures = WasmFeatures::WASM3
    .difference(WasmFeatures::THREADS)
    .difference(WasmFeatures::MEMORY64)
    .union(WasmFeatures::COMPONENT_MODEL)
    .union(WasmFeatures::CM_ASYNC)
    .union(WasmFeatures::CM_MAP)
    .union(WasmFeatures::CM_IMPLEMENTS);

/// Rejects instructions of other features. The compile process reports all other faults of a function: checking its types
/// can take gigabytes of memory.
pub(crate) fn check_instructions(body: &FunctionBody<'_>) -> Result<(), InspectError> {
    // A new reader decodes the instructions of all features.
    let body = FunctionBody::new(BinaryReader::new(body.as_bytes(), body.range().start));
    let Ok(mut reader) = body.get_operators_reader() else { return Ok(()) };
    while let Ok((operator, offset)) = reader.read_with_offset() {
        if let Some(feature) = missing_feature(&operator) {
            return Err(InspectError::unsupported(feature, offset));
        }
    }
    Ok(())
}

fn missing_feature(operator: &Operator<'_>) -> Option<&'static str> {
    macro_rules! missing {
        (mvp) => {
            None
        };
        ($feature:ident) => {
            (!WASM_FEATURES.$feature()).then_some(stringify!($feature))
        };
    }
    macro_rules! match_operator {
        ($(@$feature:ident $name:ident $({ $($fields:tt)* })? => $visit:ident ($($arity:tt)*))*) => {
            match operator {
                $(Operator::$name { .. } => missing!($feature),)*
                _ => None,
            }
        };
    }
    wasmparser::for_each_operator!(match_operator)
}
