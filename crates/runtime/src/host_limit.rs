//! Recognizes limits that protect the host in the errors of wasmtime.

use wasmtime::component::ResourceTableError;
use wasmtime_wasi_http::FieldMapError;

use crate::limits;

/// Limits that the host capabilities check themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HostLimit {
    #[error("asked for {asked} random bytes at once, the limit is {}", limits::RANDOM_BYTES_MAX)]
    RandomBytes { asked: u64 },
}

/// Describes the limit behind `error`; none for other errors.
pub(crate) fn reached_limit(error: &wasmtime::Error) -> Option<String> {
    if let Some(limit) = error.downcast_ref::<HostLimit>() {
        return Some(limit.to_string());
    }
    if let Some(ResourceTableError::Full) = error.downcast_ref() {
        return Some("more host resources at once than a sandbox may hold".into());
    }
    match error.downcast_ref() {
        Some(FieldMapError::TotalSizeTooBig) => {
            return Some(format!("more than {} bytes of header fields in one map", limits::HEADER_BYTES_MAX));
        }
        Some(FieldMapError::TooManyFields) => return Some("more header fields in one map than it can hold".into()),
        _ => {}
    }
    // wasmtime does not export the type of this error. A test triggers it, so a changed message is noticed.
    if error.root_cause().to_string().contains("store handle limit exceeded") {
        return Some(format!("more than {} handles", limits::HANDLES_MAX));
    }
    is_call_too_large(error).then(|| {
        format!(
            "more than {} bytes copied by one host call, or {} with `links.store`",
            limits::HOST_CALL_BYTES_MAX,
            limits::HOST_CALL_WITH_BUCKETS_BYTES_MAX
        )
    })
}

/// Whether the arguments of a call were more than the host copies. wasmtime does not export the type of this error either.
pub(crate) fn is_call_too_large(error: &wasmtime::Error) -> bool {
    error.root_cause().to_string().contains("fuel allocated for hostcalls has been exhausted")
}
