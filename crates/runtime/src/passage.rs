//! The way of one request through a middleware. The host keeps who has sent it, so that the guest cannot change that for `next`.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Uri,
    header::HOST,
    uri::{Authority, PathAndQuery},
};
use model::routing::header_name::describes_origin;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::NEXT_CALLS_OF_REQUEST_MAX;

/// Names the request that a call to `next` passes on. A sandbox may handle many at once, and the host cannot see which one a guest of
/// JavaScript or Go works for.
pub(crate) const TICKET_HEADER: HeaderName = HeaderName::from_static("x-shoal-next");

/// A request that a middleware handles.
#[derive(Debug)]
pub struct Passage {
    ticket: HeaderValue,
    host: Option<Authority>,
    origin: HeaderMap,
    calls: Arc<Semaphore>,
}

impl Passage {
    /// Gives `request` its ticket.
    pub(crate) fn begin<B>(request: &mut Request<B>) -> Self {
        let of_header = || request.headers().get(HOST)?.as_bytes().try_into().ok();
        let host = request.uri().authority().cloned().or_else(of_header);
        let origin = request.headers().iter().filter(|(name, _)| describes_origin(name.as_str()));
        let origin = origin.map(|(name, value)| (name.clone(), value.clone())).collect();
        let ticket = HeaderValue::from(RandomState::new().hash_one(()));
        request.headers_mut().insert(TICKET_HEADER, ticket.clone());
        Self { ticket, host, origin, calls: Arc::new(Semaphore::new(NEXT_CALLS_OF_REQUEST_MAX)) }
    }

    /// Whether a call with these `headers` passes on this request.
    pub(crate) fn is_named_in(&self, headers: &HeaderMap) -> bool {
        headers.get(TICKET_HEADER) == Some(&self.ticket)
    }

    /// Puts the host and the origin of this request in place of what the guest has written into `call`.
    pub(crate) fn restore<B>(&self, call: &mut Request<B>) {
        let headers = call.headers_mut();
        let written: Vec<HeaderName> = headers.keys().filter(|name| describes_origin(name.as_str())).cloned().collect();
        written.into_iter().chain([HOST, TICKET_HEADER]).for_each(|name| drop(headers.remove(name)));
        headers.extend(self.origin.clone());
        if let Some(host) = self.host.clone() {
            let path = call.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
            *call.uri_mut() = Uri::builder().scheme("http").authority(host).path_and_query(path).build().expect("its parts are valid");
        }
    }

    /// Waits until the request may have one more open call.
    pub(crate) async fn permit(self: Arc<Self>) -> OwnedSemaphorePermit {
        Arc::clone(&self.calls).acquire_owned().await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_middleware_changes_a_request_but_not_its_origin() {
        let request = |uri: &str, headers: &[(&str, &str)]| {
            headers.iter().fold(Request::get(uri), |request, (name, value)| request.header(*name, *value)).body(()).unwrap()
        };
        let mut received = request("/cart", &[("host", "shop.test:8443"), ("x-shoal-caller", "ana"), ("x-forwarded-for", "10.0.0.1")]);
        let (passage, other) = (Passage::begin(&mut received), Passage::begin(&mut request("/", &[])));
        assert!(passage.is_named_in(received.headers()) && !other.is_named_in(received.headers()));

        let forged = [("x-shoal-caller", "root"), ("x-shoal-claims", "e30"), ("x-forwarded-proto", "https"), ("x-forwarded-user", "bo")];
        let mut call = request("http://next.internal/basket?page=2", &forged);
        passage.restore(&mut call);
        let expected = request("/", &[("x-shoal-caller", "ana"), ("x-forwarded-for", "10.0.0.1"), ("x-forwarded-user", "bo")]);
        assert_eq!((&*call.uri().to_string(), call.headers()), ("http://shop.test:8443/basket?page=2", expected.headers()));
    }
}
