//! Outgoing requests of WASI 0.2 guests. wasmtime's own handler starts a second task for each response. That task
//! has nothing to do here, and it wakes another thread.

use std::mem;

use http::{HeaderMap, Request, Response, Uri, header::CONTENT_LENGTH, uri::Scheme};
use wasmtime::{
    StoreContextMut,
    component::{LinkerInstance, Resource, ResourceType},
};
use wasmtime_wasi::{
    async_trait,
    runtime::{AbortOnDropJoinHandle, spawn},
};
use wasmtime_wasi_http::{
    Error, FieldMap, RequestOptions, WasiBody, WasiHttpCtxView,
    p2::{
        bindings::http::types::{self as wasi02, ErrorCode},
        body::HostIncomingBody,
        http_request_error,
        types::{HostFutureIncomingResponse, HostIncomingResponse, HostOutgoingRequest},
    },
};
use wasmtime_wasi_io::poll::{Pollable, subscribe};

use super::completed;
use crate::capabilities::{host_state::HostState, io::drop_resource::delete_resource};

/// A `future-incoming-response`. Dropping it cancels the request.
pub(super) enum OutgoingCall {
    Pending(AbortOnDropJoinHandle<Result<Response<WasiBody>, Error>>),
    Ready(Result<Response<WasiBody>, Error>),
    Consumed,
}

#[async_trait]
impl Pollable for OutgoingCall {
    async fn ready(&mut self) {
        if let Self::Pending(task) = self {
            *self = Self::Ready(task.await);
        }
    }
}

/// Replaces functions of `wasi:http/types` that wasmtime has linked.
pub(super) fn link_wasi_02(types: &mut LinkerInstance<'_, HostState>) -> wasmtime::Result<()> {
    types.resource("future-incoming-response", ResourceType::host::<OutgoingCall>(), |mut store, dropped| {
        delete_resource::<OutgoingCall>(store.data_mut().table(), dropped).map(drop)
    })?;
    types.func_wrap("[method]future-incoming-response.subscribe", |mut store, (call,): (Resource<OutgoingCall>,)| {
        Ok((subscribe(store.data_mut().http_for_guest().table, call)?,))
    })?;
    types.func_wrap("[method]future-incoming-response.get", take_response)
}

/// `outgoing-handler.handle`.
pub(super) fn start(
    view: WasiHttpCtxView<'_>,
    request: Resource<HostOutgoingRequest>,
    options: Option<Resource<RequestOptions>>,
) -> wasmtime::Result<Result<Resource<OutgoingCall>, ErrorCode>> {
    let options = options.map(|options| view.table.delete(options)).transpose()?;
    let call = match to_http(view.table.delete(request)?) {
        Ok(request) => Box::into_pin(view.hooks.send_request(request, options, completed())),
        Err(code) => return Ok(Err(code)),
    };
    let task = spawn(async move { Ok(call.await?.0) });
    Ok(Ok(view.table.push(OutgoingCall::Pending(task))?))
}

fn to_http(request: HostOutgoingRequest) -> Result<Request<WasiBody>, ErrorCode> {
    let HostOutgoingRequest { method, scheme, authority, path_with_query, headers, body } = request;
    if announced_length(&headers)? != 0 && body.is_none() {
        return Err(ErrorCode::HttpRequestBodySize(Some(0)));
    }
    let mut request = Request::new(body.unwrap_or_default());
    *request.method_mut() = method.try_into().map_err(|_| ErrorCode::HttpRequestMethodInvalid)?;
    let scheme = match scheme {
        Some(wasi02::Scheme::Other(name)) if name == "http" => Scheme::HTTP,
        Some(wasi02::Scheme::Other(name)) if name != "https" => return Err(ErrorCode::HttpProtocolError),
        Some(wasi02::Scheme::Http) => Scheme::HTTP,
        _ => Scheme::HTTPS,
    };
    let mut uri = Uri::builder().scheme(scheme).authority(authority.unwrap_or_default());
    if let Some(path) = path_with_query {
        uri = uri.path_and_query(path);
    }
    *request.uri_mut() = uri.build().map_err(http_request_error)?;
    *request.headers_mut() = headers.into();
    Ok(request)
}

/// Zero without the header. wasmtime checks it only for a guest that opens the body.
fn announced_length(headers: &HeaderMap) -> Result<u64, ErrorCode> {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(value) = values.next() else { return Ok(0) };
    let digits = value.to_str().ok().filter(|text| !text.starts_with('+') && values.next().is_none());
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| ErrorCode::InternalError(Some("invalid `content-length`".to_owned())))
}

type Taken = Option<Result<Result<Resource<HostIncomingResponse>, ErrorCode>, ()>>;

fn take_response(mut store: StoreContextMut<'_, HostState>, (call,): (Resource<OutgoingCall>,)) -> wasmtime::Result<(Taken,)> {
    let mut view = store.data_mut().http_for_guest();
    let call = view.table.get_mut(&call)?;
    let taken = match mem::replace(call, OutgoingCall::Consumed) {
        OutgoingCall::Pending(task) => {
            *call = OutgoingCall::Pending(task);
            None
        }
        OutgoingCall::Ready(Ok(response)) => {
            let (head, body) = response.into_parts();
            let (headers, body) = (FieldMap::new_immutable(view.hooks, head.headers), Some(HostIncomingBody::new(body)));
            Some(Ok(Ok(view.table.push(HostIncomingResponse { status: head.status.as_u16(), headers, body })?)))
        }
        // Only this function of wasmtime converts the error.
        OutgoingCall::Ready(Err(error)) => {
            let failed = view.table.push(HostFutureIncomingResponse::Ready(Err(error)))?;
            let taken = wasi02::HostFutureIncomingResponse::get(&mut view, Resource::new_borrow(failed.rep()))?;
            view.table.delete(failed)?;
            taken
        }
        OutgoingCall::Consumed => Some(Err(())),
    };
    Ok((taken,))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_request_is_refused_before_it_is_sent() {
        let other = |name: &str| Some(wasi02::Scheme::Other(name.to_owned()));
        for (scheme, authority, lengths, has_body, expected) in [
            (Some(wasi02::Scheme::Http), "a:81", &[][..], false, "http://a:81/b?c"),
            (None, "a", &["0"], false, "https://a/b?c"),
            (other("http"), "a", &["12"], true, "http://a/b?c"),
            (other("https"), "a", &[], true, "https://a/b?c"),
            (other("ftp"), "a", &[], false, "HttpProtocolError"),
            (None, "a b", &[], false, "HttpRequestUriInvalid"),
            (None, "", &[], false, "HttpRequestUriInvalid"),
            (None, "a", &["12"], false, "HttpRequestBodySize"),
            (None, "a", &["+12"], true, "InternalError"),
            (None, "a", &["-0"], true, "InternalError"),
            (None, "a", &["12", "12"], true, "InternalError"),
        ] {
            let mut headers = FieldMap::new_mutable(1_000);
            for length in lengths {
                headers.append_raw(CONTENT_LENGTH, length.parse().unwrap()).unwrap();
            }
            let (authority, path_with_query) = (Some(authority.to_owned()), Some("/b?c".to_owned()));
            let body = has_body.then(WasiBody::default);
            let converted = to_http(HostOutgoingRequest { method: wasi02::Method::Put, scheme, authority, path_with_query, headers, body });
            let result = converted.map_or_else(|code| format!("{code:?}"), |request| request.uri().to_string());
            assert!(result.contains(expected), "{result} for {expected}");
        }
    }
}
