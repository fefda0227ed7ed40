//! Sends a request again that a program with `listen` has refused, as an HTTP/2 server does while it replaces a connection.

use std::sync::Arc;

use gateway::{ReplayBody, RequestBody};
use http::{Request, Response};
use runtime::{Program, RequestContext, ResponseBody, SandboxError};

use crate::limits::RESENDS_MAX;

pub(super) async fn until_processed(
    program: Arc<Program>,
    request: Request<RequestBody>,
    context: RequestContext,
) -> Result<Response<ResponseBody>, SandboxError> {
    let (head, mut body) = request.into_parts();
    let replay = ReplayBody::record(&mut body);
    let mut resends = 0;
    loop {
        let answered = program.handle(Request::from_parts(head.clone(), body), of_attempt(&context)).await;
        let is_refused = matches!(answered, Err(SandboxError::Unprocessed));
        let Some(rewound) = (is_refused && resends < RESENDS_MAX).then(|| replay.rewind()).flatten() else {
            if is_refused {
                program.log_refusal(context.request_id);
            }
            replay.discard_buffer();
            return answered;
        };
        (body, resends) = (rewound, resends + 1);
    }
}

/// The end of an attempt cancels its token, which must not tell the next attempt that the client has left.
fn of_attempt(context: &RequestContext) -> RequestContext {
    let mut context = context.clone();
    if let Some(client_left) = context.trace.as_mut().and_then(|trace| trace.client_left.as_mut()) {
        *client_left = client_left.child_token();
    }
    context
}
