//! A behavior of the stub that the headers of the request describe.

use std::time::Duration;

use bytes::Bytes;
use gateway::BoxError;
use http::{HeaderMap, HeaderName, Response};
use http_body_util::{BodyExt as _, Channel};
use model::id::RevisionNumber;
use tokio::time::sleep;

use crate::support::StubBody;

/// The head comes after `wait-ms`, with `status` and each `set-NAME`. The body ends after `stream-ms`, with `trailer-status` for gRPC. With
/// `only-in`, other revisions just answer. The first call of the stub has `first-status`. Waits are for virtual time.
pub async fn answer(mut script: HeaderMap, revision: RevisionNumber, is_first: bool) -> Response<StubBody> {
    if script.get("only-in").is_some_and(|named| *named != revision.to_string()) {
        script.clear();
    }
    let number = |name: &str| script.get(name).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let [wait, stream] = ["wait-ms", "stream-ms"].map(|name| Duration::from_millis(number(name).unwrap_or(0)));
    sleep(wait).await;
    let (mut sender, body) = Channel::<Bytes, BoxError>::new(1);
    let trailers = number("trailer-status").map(|status| HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status.into())]));
    tokio::spawn(async move {
        sender.send_data("first".into()).await.ok()?;
        sleep(stream).await;
        sender.send_trailers(trailers?).await.ok()
    });
    let head = Response::builder()
        .status(number("first-status").filter(|_| is_first).or(number("status")).unwrap_or(200) as u16)
        .header("revision", revision.to_string());
    let set = script.iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix("set-")?, value)));
    set.fold(head, |head, (name, value)| head.header(name, value)).body(body.boxed_unsync()).expect("a response")
}
