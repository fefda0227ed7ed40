//! Follows how far a guest has come with its response, which decides whether its sandbox gets another request. The reader of the body
//! cannot tell: it may be behind the guest, and a body that the guest has forgotten ends only with the sandbox. Also follows which
//! bodies of outgoing requests are unfinished.

use std::collections::BTreeSet;

use wasmtime::{
    StoreContextMut,
    component::{LinkerInstance, Resource, ResourceTable, ResourceType},
};
use wasmtime_wasi_http::{
    FieldMap,
    p2::{
        bindings::http::types::{self as wasi02, ErrorCode},
        body::{HostOutgoingBody, StreamContext},
        types::{HostOutgoingRequest, HostOutgoingResponse, HostResponseOutparam},
    },
};

use crate::capabilities::host_state::HostState;

/// The response to the request that has a sandbox alone.
#[derive(Debug, Default)]
pub(crate) struct ResponseProgress {
    /// The guest has given a response, and not an error.
    has_head: bool,
    /// It answers HEAD, or has status 204 or 304. Its `content-length` is that of another response, so its body cannot be finished.
    pub(crate) is_bodiless: bool,
    body: BodyProgress,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum BodyProgress {
    /// Finished, or there is none.
    #[default]
    Whole,
    /// The guest writes the resource with this number.
    Open(u32),
    Broken,
}

/// The resource numbers of the WASI 0.2 request bodies that the guest has neither finished nor dropped.
#[derive(Debug, Default)]
pub(crate) struct OpenUploads(BTreeSet<u32>);

impl OpenUploads {
    /// Must be called before `table` is dropped: wasmtime would end these bodies as if they were complete.
    pub(crate) fn abort(&mut self, table: &mut ResourceTable) {
        while let Some(resource) = self.0.pop_first() {
            // Replaced, because a body cannot be deleted while its stream exists.
            if let Ok(body) = table.get_mut(&Resource::<HostOutgoingBody>::new_borrow(resource)) {
                std::mem::replace(body, HostOutgoingBody::new(StreamContext::Request, None, 1, 1).0).abort();
            }
        }
    }
}

impl ResponseProgress {
    pub(crate) fn is_finished(&self) -> bool {
        self.has_head && (self.body == BodyProgress::Whole || self.is_bodiless && self.body == BodyProgress::Broken)
    }

    /// For WASI 0.3, where the host waits for the end of the body.
    pub(crate) fn set_finished(&mut self) {
        self.has_head = true;
        self.body = BodyProgress::Whole;
    }

    /// Ignores the bodies of outgoing requests.
    fn end_body(&mut self, resource: u32, end: BodyProgress) {
        if self.body == BodyProgress::Open(resource) {
            self.body = end;
        }
    }
}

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
