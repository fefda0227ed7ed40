//! Deadlines of requests.

use std::time::Duration;

use api::peer::DEADLINE_HEADER;
use axum::{
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use model::Code;
use tokio::time::timeout;

use crate::{api_error::ApiError, limits::HANDLER_MAX};

/// The handler of an endpoint, with its deadline.
pub(crate) struct Handler {
    pub(crate) next: Next,
    pub(crate) has_deadline: bool,
    pub(crate) is_write: bool,
}

impl Handler {
    /// Limits the time until the response headers; a stream may continue. A write without a response may have been started.
    pub(crate) async fn run(self, request: Request) -> Response {
        if !self.has_deadline {
            return self.next.run(request).await;
        }
        let within = remaining_time(&request);
        timeout(within, self.next.run(request)).await.unwrap_or_else(|_| {
            let message = format!("no answer within {} ms", within.as_millis());
            let help = "the disk may be slow, or a majority of the servers unreachable; try again";
            if self.is_write { ApiError::in_doubt(&message) } else { ApiError::new(Code::E0407, message, help) }.into_response()
        })
    }
}

/// The time that `request` has left. A forwarded request has already used some of it.
pub(crate) fn remaining_time(request: &Request) -> Duration {
    let requested = request.headers().get(DEADLINE_HEADER).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
    requested.map_or(HANDLER_MAX, |millis| Duration::from_millis(millis).min(HANDLER_MAX))
}

#[cfg(test)]
mod tests {
    use api::v1::ErrorBody;
    use axum::{Router, body::Body, middleware::from_fn, routing::get};
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn code_after_deadline(is_write: bool) -> String {
        let deadline = from_fn(move |request, next| Handler { next, has_deadline: true, is_write }.run(request));
        let router: Router = Router::new().route("/", get(std::future::pending::<&str>).layer(deadline));
        let request = Request::get("/").header(DEADLINE_HEADER, 0).body(Body::empty()).expect("a request");
        let answer = router.oneshot(request).await.expect("it answers");
        assert_eq!((answer.status().as_u16(), answer.headers()["retry-after"].as_bytes()), (503, &b"1"[..]));
        let body = answer.into_body().collect().await.expect("an answer has a body").to_bytes();
        serde_json::from_slice::<ErrorBody>(&body).expect("an error").error.code
    }

    #[tokio::test]
    async fn timed_out_change_is_in_doubt_and_read_is_not() {
        assert_eq!(code_after_deadline(true).await, "E0431");
        assert_eq!(code_after_deadline(false).await, "E0407");
    }
}
