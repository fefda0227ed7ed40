//! Streams for a worker of release 0.3 that has followed a lost history. It rejects every index below its own and cannot start over, so
//! it would keep revoked keys. Its streams carry the current state under its own index until the log has passed that index.

use axum::{
    body::{Body, Bytes},
    response::Response,
};
use futures_util::TryStreamExt;
use model::id::Index;
use serde_json::Value;

use crate::streams::json_line;

/// Raises the indexes in the lines of an assignment or endpoint stream to `floor`.
pub(super) fn raise_indexes(response: Response, floor: Option<Index>) -> Response {
    let Some(floor) = floor else { return response };
    response.map(|body| Body::from_stream(body.into_data_stream().map_ok(move |lines| raise_in_lines(&lines, floor))))
}

fn raise_in_lines(lines: &[u8], floor: Index) -> Bytes {
    let raise = |line: &[u8]| {
        // An empty line keeps the stream alive.
        let Ok(Value::Object(mut fields)) = serde_json::from_slice(line) else { return line.to_vec() };
        for name in ["generation", "since", "checked", "index"] {
            if let Some(field) = fields.get_mut(name).filter(|field| field.as_u64().is_some_and(|index| index < floor.0)) {
                *field = floor.0.into();
            }
        }
        json_line(&fields)
    };
    lines.split_inclusive(|byte| *byte == b'\n').flat_map(raise).collect()
}
