//! Deadlines of requests.

use std::time::Duration;

use api::peer::DEADLINE_HEADER;
use axum::{
    extract::{MatchedPath, Request},
    middleware::Next,
    response::{IntoResponse, Response},
};
use control::admission::request_target;
use model::Code;
use tokio::time::timeout;

use crate::{api_error::ApiError, limits::HANDLER_MAX};

/// The handler of an endpoint, with its deadline.
pub(crate) struct Handler {
    pub(crate) next: Next,
    pub(crate) has_deadline: bool,
}

impl Handler {
    pub(crate) async fn run(self, request: Request) -> Response {
        match request.extensions().get::<MatchedPath>().cloned() {
            Some(path) if self.has_deadline => run_with_deadline(path, request, self.next).await,
            _ => self.next.run(request).await,
        }
    }
}

/// Limits the time until the response headers; streams may continue. Forwarded requests have the remaining time. A change without a
/// response may have been started.
async fn run_with_deadline(path: MatchedPath, request: Request, next: Next) -> Response {
    let within = remaining_time(&request);
    let changes = request_target::is_write(request.method(), path.as_str());
    if let Ok(response) = timeout(within, next.run(request)).await {
        return response;
    }
    let message = format!("no answer within {} ms", within.as_millis());
    match changes {
        true => ApiError::in_doubt(&message).into_response(),
        false => {
            ApiError::new(Code::E0407, message, "the disk may be slow, or a majority of the servers unreachable; try again").into_response()
        }
    }
}

/// The time that `request` has left.
pub(crate) fn remaining_time(request: &Request) -> Duration {
    let requested = request.headers().get(DEADLINE_HEADER).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
    requested.map_or(HANDLER_MAX, |millis| Duration::from_millis(millis).min(HANDLER_MAX))
}

#[cfg(test)]
mod tests {
    use api::v1::ErrorBody;
    use axum::{Router, body::Body, http::Method, middleware::from_fn, routing::get};
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn code_after_deadline(method: Method, path: &'static str) -> String {
        let handler = || std::future::pending::<&str>();
        let handler = get(handler).post(handler).delete(handler).layer(from_fn(run_with_deadline));
        let router: Router = Router::new().route("/v1/plan", handler.clone()).route("/v1/apps/{app}", handler);
        let request = Request::builder().method(method).uri(path).header(DEADLINE_HEADER, 0).body(Body::empty()).expect("a request");
        let answer = router.oneshot(request).await.expect("it answers");
        assert_eq!((answer.status().as_u16(), answer.headers()["retry-after"].as_bytes()), (503, &b"1"[..]));
        let body = answer.into_body().collect().await.expect("an answer has a body").to_bytes();
        serde_json::from_slice::<ErrorBody>(&body).expect("an error").error.code
    }

    #[tokio::test]
    async fn timed_out_change_is_in_doubt_and_read_is_not() {
        assert_eq!(code_after_deadline(Method::DELETE, "/v1/apps/hello").await, "E0431");
        assert_eq!(code_after_deadline(Method::POST, "/v1/apps/hello").await, "E0431");
        assert_eq!(code_after_deadline(Method::GET, "/v1/apps/hello").await, "E0407");
        assert_eq!(code_after_deadline(Method::POST, "/v1/plan").await, "E0407");
    }
}
