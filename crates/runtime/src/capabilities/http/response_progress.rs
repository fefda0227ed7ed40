//! Follows how far a guest has come with its response, which decides whether its sandbox gets another request. The reader of the body
//! cannot tell: it may be behind the guest, and a body that the guest has forgotten ends only with the sandbox. Also follows which
//! bodies of outgoing requests are unfinished.

use std::collections::BTreeSet;

use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};

/// The response to the request that has a sandbox alone.
#[derive(Debug, Default)]
pub(crate) struct ResponseProgress {
    /// The guest has given a response, and not an error.
    pub(super) has_head: bool,
    /// It answers HEAD, or has status 204 or 304. Its `content-length` is that of another response, so its body cannot be finished.
    pub(crate) is_bodiless: bool,
    pub(super) body: BodyProgress,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum BodyProgress {
    /// Finished, or there is none.
    #[default]
    Whole,
    /// The guest writes the resource with this number.
    Open(u32),
    Broken,
}

/// The resource numbers of the WASI 0.2 request bodies that the guest has neither finished nor dropped.
#[derive(Debug, Default)]
pub(crate) struct OpenUploads(pub(super) BTreeSet<u32>);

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
    pub(super) fn end_body(&mut self, resource: u32, end: BodyProgress) {
        if self.body == BodyProgress::Open(resource) {
            self.body = end;
        }
    }
}
