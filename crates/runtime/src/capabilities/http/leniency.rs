//! Accepts harmless calls of WASI 0.2 guests that wasmtime refuses. Deployed components rely on them.

use http::StatusCode;
use wasmtime::{
    StoreContextMut,
    component::{LinkerInstance, Resource},
};
use wasmtime_wasi_http::{
    FieldMap,
    p2::{
        bindings::http::types as wasi02,
        types::{HostIncomingRequest, HostOutgoingResponse},
    },
};

use crate::capabilities::host_state::HostState;

/// Replaces functions of `wasi:http/types` that wasmtime has linked.
pub(super) fn link_wasi_02(types: &mut LinkerInstance<'_, HostState>) -> wasmtime::Result<()> {
    types.func_wrap("[method]incoming-request.headers", request_headers)?;
    types.func_wrap("[method]outgoing-response.set-status-code", set_status)
}

type HeadersResult = (Resource<FieldMap>,);
type StatusParams = (Resource<HostOutgoingResponse>, u16);

/// The headers are a copy, so they may outlive their request.
fn request_headers(
    mut store: StoreContextMut<'_, HostState>,
    (request,): (Resource<HostIncomingRequest>,),
) -> wasmtime::Result<HeadersResult> {
    let mut view = store.data_mut().http_for_guest();
    let child = wasi02::HostIncomingRequest::headers(&mut view, request)?;
    let headers = view.table.delete(child)?;
    Ok((view.table.push(headers)?,))
}

/// Accepts every status of three digits, as Node.js and Go do.
fn set_status(mut store: StoreContextMut<'_, HostState>, (response, status): StatusParams) -> wasmtime::Result<(Result<(), ()>,)> {
    let view = store.data_mut().http_for_guest();
    let response = view.table.get_mut(&response)?;
    Ok((StatusCode::from_u16(status).map(|status| response.status = status).map_err(drop),))
}
