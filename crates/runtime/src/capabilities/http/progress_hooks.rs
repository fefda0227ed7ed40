//! The calls of a WASI 0.2 guest that change its [`response_progress`](super::response_progress).

use wasmtime::{
    StoreContextMut,
    component::{LinkerInstance, Resource, ResourceType},
};
use wasmtime_wasi_http::{
    FieldMap,
    p2::{
        bindings::http::types::{self as wasi02, ErrorCode},
        body::HostOutgoingBody,
        types::{HostOutgoingRequest, HostOutgoingResponse, HostResponseOutparam},
    },
};

use super::response_progress::BodyProgress;
use crate::capabilities::host_state::HostState;

/// Replaces functions of `wasi:http/types` that wasmtime has linked.
pub(super) fn link_wasi_02(types: &mut LinkerInstance<'_, HostState>) -> wasmtime::Result<()> {
    types.resource("outgoing-body", ResourceType::host::<HostOutgoingBody>(), drop_body)?;
    types.func_wrap("[static]response-outparam.set", set_response)?;
    types.func_wrap("[method]outgoing-response.body", open_body)?;
    types.func_wrap("[method]outgoing-request.body", open_upload)?;
    types.func_wrap("[static]outgoing-body.finish", finish_body)
}

type SetParams = (Resource<HostResponseOutparam>, Result<Resource<HostOutgoingResponse>, ErrorCode>);
type OpenResult = (Result<Resource<HostOutgoingBody>, ()>,);
type FinishParams = (Resource<HostOutgoingBody>, Option<Resource<FieldMap>>);

fn set_response(mut store: StoreContextMut<'_, HostState>, (outparam, response): SetParams) -> wasmtime::Result<()> {
    let host = store.data_mut();
    host.response.has_head = response.is_ok();
    if let Ok(response) = &response {
        let status = host.table().get(response)?.status;
        host.response.is_bodiless |= matches!(status.as_u16(), 204 | 304);
    }
    wasi02::HostResponseOutparam::set(&mut host.http_for_guest(), outparam, response)
}

fn open_body(mut store: StoreContextMut<'_, HostState>, (response,): (Resource<HostOutgoingResponse>,)) -> wasmtime::Result<OpenResult> {
    let host = store.data_mut();
    let body = wasi02::HostOutgoingResponse::body(&mut host.http_for_guest(), response)?;
    if let Ok(body) = &body {
        host.response.body = BodyProgress::Open(body.rep());
    }
    Ok((body,))
}

fn open_upload(mut store: StoreContextMut<'_, HostState>, (request,): (Resource<HostOutgoingRequest>,)) -> wasmtime::Result<OpenResult> {
    let host = store.data_mut();
    let body = wasi02::HostOutgoingRequest::body(&mut host.http_for_guest(), request)?;
    if let Ok(body) = &body {
        host.uploads.0.insert(body.rep());
    }
    Ok((body,))
}

fn finish_body(mut store: StoreContextMut<'_, HostState>, (body, trailers): FinishParams) -> wasmtime::Result<(Result<(), ErrorCode>,)> {
    let (host, resource) = (store.data_mut(), body.rep());
    let finished = wasi02::HostOutgoingBody::finish(&mut host.http_for_guest(), body, trailers);
    host.response.end_body(resource, if finished.is_ok() { BodyProgress::Whole } else { BodyProgress::Broken });
    let finished = match finished {
        Ok(()) => Ok(()),
        Err(error) => Err(wasi02::Host::convert_error_code(&mut host.http(), error)?),
    };
    host.uploads.0.remove(&resource);
    Ok((finished,))
}

fn drop_body(mut store: StoreContextMut<'_, HostState>, resource: u32) -> wasmtime::Result<()> {
    let host = store.data_mut();
    host.response.end_body(resource, BodyProgress::Broken);
    wasi02::HostOutgoingBody::drop(&mut host.http_for_guest(), Resource::new_own(resource))?;
    host.uploads.0.remove(&resource);
    Ok(())
}
