//! Calls of a middleware to its `next`, through the import `wasi:http/handler` or as `http://next.internal/`.

use std::sync::Arc;

use http::{
    Request,
    uri::{Authority, Scheme},
};
use model::links::NEXT_LINK;
use wasmtime::component::{Accessor, Linker, Resource};
use wasmtime_wasi_http::{
    Error,
    p3::{
        self,
        bindings::http::{client, types::ErrorCode},
    },
};

use super::{Http, OutboundHttp, destination::Destination, links};
use crate::{
    capabilities::host_state::HostState,
    passage::{Passage, TICKET_HEADER},
};

/// Marks a request that the guest has given to its imported handler. Its task then belongs to the request that it passes on.
#[derive(Clone, Copy)]
struct ThroughImport;

pub(super) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let mut handler = linker.instance("wasi:http/handler@0.3.0")?;
    handler.func_wrap_concurrent("handle", |store, (request,)| Box::pin(handle(store, request)))
}

async fn handle(
    store: &Accessor<HostState>,
    request: Resource<p3::Request>,
) -> wasmtime::Result<(Result<Resource<p3::Response>, ErrorCode>,)> {
    store.with(|mut store| {
        let request = store.data_mut().table().get_mut(&request)?;
        (request.scheme, request.authority) = (Some(Scheme::HTTP), Some(Authority::from_static("next.internal")));
        request.extensions.insert(ThroughImport);
        wasmtime::Result::<()>::Ok(())
    })?;
    match <Http as client::HostWithStore<HostState>>::send(&store.with_getter::<Http>(HostState::http_for_guest), request).await {
        Ok(response) => Ok((Ok(response),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

impl OutboundHttp {
    /// The request that `call` passes on; none unless it goes to `next`.
    ///
    /// # Errors
    /// It belongs to no open request. Sending it without one would lose what the route has decided.
    pub(super) fn passage_of<B>(&mut self, call: &Request<B>, destination: &Destination) -> Result<Option<Arc<Passage>>, Error> {
        if !self.egress.has_next || self.egress.links.find(destination).is_none() || links::plain_link_name(destination) != Some(NEXT_LINK)
        {
            return Ok(None);
        }
        if let Some(trace) = self.trace_lookup.as_ref().and_then(|lookup| lookup.trace_of_ticket(call.headers())) {
            self.trace = Some(trace);
        }
        let is_of_task = call.extensions().get::<ThroughImport>().is_some() && !call.headers().contains_key(TICKET_HEADER);
        let current = self.trace.as_ref().and_then(|trace| trace.passage.clone());
        current.filter(|passage| is_of_task || passage.is_named_in(call.headers())).map(Some).ok_or_else(|| {
            let text =
                || format!("E0313: the call to `next` was denied: it needs the header `{TICKET_HEADER}` of a request that is still open");
            Arc::clone(self.counts()).denials.log(&self.log, text);
            Error::HttpRequestDenied
        })
    }
}
