//! The timeout for the head of a response. A gRPC server sends its head only with its first message, so a stream may have none for hours.
//! Its client has a deadline of its own. The default timeout of such a call therefore starts when its client leaves.

use std::time::Duration;

use http::Request;
use model::{limits::TIMEOUT_DEFAULT, listen::Listen, upstream::Protocol};
use tokio::time::{Instant, error::Elapsed, timeout_at};
use tokio_util::sync::CancellationToken;

use super::grpc::GrpcCall;
use crate::request::{Deadline, RequestContext};

pub(crate) struct HeadTimer {
    deadline: Deadline,
    /// Set if the timeout waits for it.
    client_left: Option<CancellationToken>,
}

impl HeadTimer {
    pub(crate) fn new<B>(request: &Request<B>, listen: Option<&Listen>, context: &RequestContext, deadline: Deadline) -> Self {
        let is_call = listen.is_some_and(|listen| listen.protocol == Protocol::Http2) && GrpcCall::of(request).is_some();
        let waits = is_call && deadline.limit == Duration::from_millis(TIMEOUT_DEFAULT.0);
        Self { deadline, client_left: context.trace.as_ref().filter(|_| waits).and_then(|trace| trace.client_left.clone()) }
    }

    pub(crate) async fn wait<F: Future + Unpin>(&self, mut head: F) -> Result<F::Output, Elapsed> {
        let Some(client_left) = &self.client_left else { return timeout_at(self.deadline.at, head).await };
        match Box::pin(client_left.run_until_cancelled(&mut head)).await {
            Some(head) => Ok(head),
            None => timeout_at(Instant::now() + self.deadline.limit, head).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{Purpose, Scheme, TimeoutSetting, Trace};

    #[tokio::test(start_paused = true)]
    async fn only_a_grpc_call_with_the_default_timeout_waits_as_long_as_its_client() {
        for (kind, protocol, seconds, expected) in [
            ("application/grpc", Protocol::Http2, 30, 130),
            ("application/grpc", Protocol::Http2, 20, 20),
            ("application/grpc", Protocol::Http1, 30, 30),
            ("text/plain", Protocol::Http2, 30, 30),
        ] {
            let (begin, limit, left) = (Instant::now(), Duration::from_secs(seconds), CancellationToken::new());
            let parent = http::HeaderValue::from_static("");
            let trace = Some(Trace {
                passage: None,
                calls: None,
                parent,
                state: None,
                request_id: None,
                depth: 0,
                client_left: Some(left.clone()),
                deadline: None,
            });
            let context = RequestContext {
                request_id: "1".into(),
                scheme: Scheme::Http,
                deadline: None,
                waited: Duration::ZERO,
                ordinal: 0,
                trace,
                usage: None,
                purpose: Purpose::Client,
            };
            let request = Request::post("/").header("content-type", kind).body(()).unwrap();
            let deadline = Deadline { at: begin + limit, limit, setting: TimeoutSetting::Route };
            let timer = HeadTimer::new(&request, Some(&Listen { port: 1, protocol }), &context, deadline);
            tokio::spawn(tokio::time::timeout(Duration::from_secs(100), async move {
                let _leaves = left.drop_guard();
                std::future::pending::<()>().await;
            }));
            assert!(timer.wait(std::future::pending::<()>()).await.is_err());
            assert_eq!(begin.elapsed().as_secs(), expected, "{kind} {protocol:?} {seconds}");
        }
    }
}
