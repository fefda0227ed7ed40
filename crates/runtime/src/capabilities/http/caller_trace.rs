//! Finds the request on whose behalf a guest sends another one, when it handles several at once. The driver of the sandbox
//! knows the running task and its request. Also gives a host to requests of Spin apps that have none.

use wasmtime::{
    StoreContextMut,
    component::{Accessor, HasData, Linker, Resource},
};
use wasmtime_wasi::TrappableError;
use wasmtime_wasi_http::{
    WasiHttp, WasiHttpCtxView,
    p2::{bindings::http::types as wasi02, types::HostOutgoingRequest},
    p3::{
        self,
        bindings::http::{client, types::ErrorCode},
    },
};

use super::{
    Http,
    outgoing_call::{self, OutgoingCall},
    spin::SELF_HOST,
};
use crate::capabilities::host_state::HostState;

/// The WASI 0.2 interface name that wasmtime links. A test verifies it.
const OUTGOING_HANDLER: &str = "wasi:http/outgoing-handler@0.2.12";

/// Replaces the function that wasmtime has linked. Also guests of WASI 0.3 call it: language runtimes adopt new versions later than handlers do.
pub(super) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    linker.instance(OUTGOING_HANDLER)?.func_wrap("handle", handle)
}

pub(super) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    client::add_to_linker::<_, Http>(linker, HostState::http_for_guest)
}

impl HasData for Http {
    type Data<'a> = WasiHttpCtxView<'a>;
}

impl client::HostWithStore<HostState> for Http {
    async fn send(
        store: &Accessor<HostState, Self>,
        request: Resource<p3::Request>,
    ) -> Result<Resource<p3::Response>, TrappableError<ErrorCode>> {
        // The next call passes the request on before its first await, so no other task can send in between.
        store.with(|mut store| {
            set_caller_trace(store.data_mut());
            if let Some(request) = to_complete(store.data_mut(), &request) {
                request.authority.get_or_insert(http::uri::Authority::from_static(SELF_HOST));
            }
        });
        <WasiHttp as client::HostWithStore<HostState>>::send(&store.with_getter::<WasiHttp>(HostState::http_for_guest), request).await
    }
}

type HandleParams02 = (Resource<HostOutgoingRequest>, Option<Resource<wasi02::RequestOptions>>);
type HandleResult02 = (Result<Resource<OutgoingCall>, wasi02::ErrorCode>,);

fn handle(mut store: StoreContextMut<'_, HostState>, (request, options): HandleParams02) -> wasmtime::Result<HandleResult02> {
    set_caller_trace(store.data_mut());
    if let Some(request) = to_complete(store.data_mut(), &request) {
        request.authority = request.authority.take().filter(|host| !host.is_empty()).or_else(|| Some(SELF_HOST.to_owned()));
    }
    Ok((outgoing_call::start(store.data_mut().http_for_guest(), request, options)?,))
}

/// Sets the trace of the request that the calling task belongs to; none when that request has ended.
fn set_caller_trace(host: &mut HostState) {
    let outbound = &mut host.http.outbound;
    if let Some(trace_lookup) = &outbound.trace_lookup {
        outbound.trace = trace_lookup.trace_of_running_task();
    }
}

/// The request, if the guest may leave out its host. wasmtime refuses such a request before it asks where to send it.
fn to_complete<'a, T: 'static>(host: &'a mut HostState, request: &Resource<T>) -> Option<&'a mut T> {
    if host.http.outbound.egress.self_routes.is_empty() { None } else { host.table().get_mut(request).ok() }
}
