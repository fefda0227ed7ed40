//! Links: requests to other components at `http://NAME.internal/`. Also suggests a manifest change when a link is
//! missing.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::poll_immediate};
use http::Response;
use http_body::{Body, Frame};
use http_body_util::{BodyExt, combinators::UnsyncBoxBody};
use model::{
    egress::Scheme,
    id::{ComponentId, Name},
    links::LINK_DOMAIN,
    manifest::near,
};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;
use wasmtime_wasi_http::Error;

use super::destination::Destination;
use crate::{
    epoch_ticker,
    links::{BoxError, ResponseFuture},
};

/// The links of a component by name.
pub(super) struct LinkTable(pub(super) BTreeMap<Name, ComponentId>);

impl LinkTable {
    /// The linked component at `destination`.
    pub(super) fn find(&self, destination: &Destination) -> Option<&ComponentId> {
        let name = plain_link_name(destination)?;
        let second = || destination.host.ends_with(".spin.internal").then(|| self.0.get(model::spin::second_link_name(name).as_str()))?;
        self.0.get(name).or_else(|| second().filter(|linked| linked.component.as_str() == name))
    }

    /// Suggests how `component` can reach `destination`, if it looks like a link. `is_there` reports whether a
    /// component exists.
    pub(super) fn suggestion(
        &self,
        component: &ComponentId,
        destination: &Destination,
        is_there: impl Fn(&ComponentId) -> bool,
    ) -> Option<String> {
        let link = link_name(destination);
        // `http://api/` may be a host; a component of this name makes a link more likely.
        let name = link.or_else(|| Some(&*destination.host).filter(|host| !host.contains('.')))?;
        let url = |name: &str| format!("http://{name}.{LINK_DOMAIN}/");
        if self.0.contains_key(name) {
            return Some(format!("the link `{name}` is reached as {}", url(name)));
        }
        if name.parse().is_ok_and(|name| is_there(&component.app.component(name))) {
            let line = self.links_line(component, name, name);
            return Some(format!(
                "to reach the component `{name}` of the app as {}, add this to the calling component:\n  {line}",
                url(name)
            ));
        }
        link?;
        if let Some(near) = near(name, self.0.keys().map(Name::as_str)) {
            let all: Vec<String> = self.0.keys().map(|name| format!("`{name}`")).collect();
            return Some(format!("it has no link `{name}`, only {}: did you mean {}?", all.join(", "), url(near)));
        }
        let line = self.links_line(component, name, "COMPONENT");
        Some(format!(
            "no component `{name}` of the app runs, and a bucket or a Queue needs `links.store` or `links.queue`; to link another component under this name, replace COMPONENT:\n  {line}"
        ))
    }

    /// The `links` of the manifest with one more entry.
    fn links_line(&self, component: &ComponentId, name: &str, target: &str) -> String {
        let shown =
            |to: &ComponentId| if to.app == component.app { to.component.to_string() } else { format!("{}/{}", to.app.name, to.component) };
        let known = self.0.iter().map(|(name, to)| format!("{name}: {{to: {}}}", shown(to)));
        let all: Vec<String> = known.chain([format!("{name}: {{to: {target}}}")]).collect();
        format!("links: {{http: {{{}}}}}", all.join(", "))
    }
}

/// Suggests the URL of one of the links to `buckets` and Queues, if `destination` resembles it.
pub(super) fn data_link_suggestion<'a>(buckets: impl Iterator<Item = &'a Name>, destination: &Destination) -> Option<String> {
    let name = link_name(destination).or_else(|| Some(&*destination.host).filter(|host| !host.contains('.')))?;
    let names: Vec<&str> = buckets.map(Name::as_str).collect();
    let meant = names.iter().copied().find(|known| *known == name).or_else(|| near(name, names.iter().copied()))?;
    Some(format!("the link `{meant}` is reached as http://{meant}.{LINK_DOMAIN}/"))
}

/// The link name in `destination`, if it has the scheme and the port of a link.
pub(super) fn plain_link_name(destination: &Destination) -> Option<&str> {
    link_name(destination).filter(|_| destination.scheme == Scheme::Http && destination.port == 80)
}

/// The link name in `destination`. Spin writes `NAME.spin.internal`.
fn link_name(destination: &Destination) -> Option<&str> {
    let name = destination.host.strip_suffix(LINK_DOMAIN)?.strip_suffix('.')?;
    Some(name.strip_suffix(".spin").unwrap_or(name)).filter(|name| !name.contains('.') && !name.is_empty())
}

type CalleeBody = UnsyncBoxBody<Bytes, BoxError>;

/// A frame, an error, or the end.
type Piece = Option<Result<Frame<Bytes>, BoxError>>;

/// A response body from another component. Dropping it cancels the call.
pub(super) struct RelayedBody {
    /// What was there with the head.
    first: Piece,
    /// None if that was all.
    rest: Option<(mpsc::Receiver<Piece>, AbortOnDropHandle<()>)>,
}

/// Runs the call outside of the turns of the calling guest, which must not be charged for its processor time. Returns at the response head.
pub(super) async fn relay(answering: ResponseFuture, executor: Handle) -> Result<Response<RelayedBody>, Error> {
    // A request of WASI 0.2 has a task already.
    if !epoch_ticker::is_in_guest_turn() {
        return AssertUnwindSafe(with_relayed_body(answering, executor)).catch_unwind().await.map_err(|_| Error::ConnectionTerminated);
    }
    AbortOnDropHandle::new(executor.spawn(with_relayed_body(answering, executor.clone()))).await.map_err(|_| Error::ConnectionTerminated)
}

/// Reading the body runs the callee. Most bodies are complete with their head, and any other gets a task.
async fn with_relayed_body(answering: ResponseFuture, executor: Handle) -> Response<RelayedBody> {
    let (parts, mut body) = answering.await.into_parts();
    let first = poll_immediate(body.frame()).await;
    let second = if matches!(first, Some(Some(Ok(_)))) { poll_immediate(body.frame()).await } else { None };
    let has_ended = matches!(first, Some(None | Some(Err(_)))) || matches!(second, Some(None));
    let rest = (!has_ended).then(|| {
        let (sender, channel) = mpsc::channel(1);
        (channel, AbortOnDropHandle::new(executor.spawn(forward(second.flatten(), body, sender))))
    });
    Response::from_parts(parts, RelayedBody { first: first.flatten(), rest })
}

/// Sends `next` if it was read already, and all further pieces. The end is a piece too, so that a task that dies cannot be taken for it.
async fn forward(mut next: Piece, mut body: CalleeBody, sender: mpsc::Sender<Piece>) {
    loop {
        let piece = if next.is_some() { next.take() } else { body.frame().await };
        let is_last = !matches!(piece, Some(Ok(_)));
        if sender.send(piece).await.is_err() || is_last {
            return;
        }
    }
}

impl Body for RelayedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let piece = match (self.first.take(), &mut self.rest) {
            (None, Some((rest, _))) => {
                let Some(piece) = ready!(rest.poll_recv(context)) else { return Poll::Ready(Some(Err(Error::HttpResponseIncomplete))) };
                if piece.is_none() {
                    self.rest = None;
                }
                piece
            }
            (first, _) => first,
        };
        Poll::Ready(piece.map(|frame| frame.map_err(|_| Error::HttpResponseIncomplete)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;

    fn destination(url: &str) -> Destination {
        Destination::from_uri(&url.parse().expect("a URL")).expect("a destination")
    }

    /// The body has `frames`, where `!` is an error, and waits at each `.`.
    async fn check_relay(frames: &'static str, tasks: usize, expected: &str) {
        let frames = futures_util::stream::iter(frames.chars()).filter_map(async |one| match one {
            '.' => {
                tokio::task::yield_now().await;
                None
            }
            '!' => Some(Err(BoxError::from("a trap"))),
            't' => Some(Ok(Frame::trailers(http::HeaderMap::new()))),
            data => Some(Ok(Frame::data(Bytes::from(data.to_string())))),
        });
        let answer = Response::new(http_body_util::StreamBody::new(frames).boxed_unsync());
        let mut body = relay(Box::pin(async { answer }), Handle::current()).await.expect("a head").into_body();
        assert_eq!(usize::from(body.rest.is_some()), tasks, "{expected}");
        let mut read = String::new();
        while !read.ends_with('!')
            && let Some(frame) = body.frame().await
        {
            read.push(frame.map_or('!', |frame| frame.data_ref().map_or('t', |data| char::from(data[0]))));
        }
        assert_eq!(read, expected);
    }

    #[tokio::test]
    async fn relays_every_body_whole_and_a_short_one_without_a_task() {
        for (frames, tasks) in [("", 0), ("a", 0), ("!", 0), ("a!", 1), ("at", 1), ("abc", 1), (".a", 1), ("a.b.t", 1), ("a.!", 1)] {
            check_relay(frames, tasks, &frames.replace('.', "")).await;
        }
    }

    #[test]
    fn finds_links_below_internal_domain() {
        let id = |text: &str| text.parse::<ComponentId>().expect("an id");
        let links = LinkTable([("api".parse().expect("a name"), id("shop/api"))].into());
        let check = |url: &str, expected: Option<&str>| assert_eq!(links.find(&destination(url)), expected.map(id).as_ref(), "{url}");
        check("http://api.internal/users?a=b", Some("shop/api"));
        check("http://API.internal:80/", Some("shop/api"));
        for other in [
            "https://api.internal/",
            "http://api.internal:8080/",
            "http://users.internal/",
            "http://a.api.internal/",
            "http://api.example/",
        ] {
            check(other, None);
        }
    }

    #[test]
    fn suggests_manifest_line_for_missing_link() {
        let id = |text: &str| text.parse::<ComponentId>().expect("an id");
        let links = LinkTable([("api".parse().expect("a name"), id("shop/api"))].into());
        let check = |url: &str, expected: Option<&str>| {
            let advice = links.suggestion(&id("shop/web"), &destination(url), |component| *component == id("shop/users"));
            assert_eq!(advice.as_deref(), expected, "{url}");
        };
        for url in ["https://api.internal/", "http://api.internal:8080/", "http://api/"] {
            check(url, Some("the link `api` is reached as http://api.internal/"));
        }
        let line = "to reach the component `users` of the app as http://users.internal/, add this to the calling component:\n  \
                    links: {http: {api: {to: api}, users: {to: users}}}";
        check("http://users.internal/", Some(line));
        check("http://users/", Some(line));
        check("http://apo.internal/", Some("it has no link `apo`, only `api`: did you mean http://api.internal/?"));
        let line = "no component `mail` of the app runs, and a bucket or a Queue needs `links.store` or `links.queue`; to link another component under this name, replace COMPONENT:\n  \
                    links: {http: {api: {to: api}, mail: {to: COMPONENT}}}";
        check("http://mail.internal/", Some(line));
        for external in ["http://apo/", "http://mail/", "http://metadata.google.internal/", "http://api.example/"] {
            check(external, None);
        }
    }
}
