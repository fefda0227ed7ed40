//! Error responses. The only place that maps an error code to an HTTP status.

use api::v1::{ErrorBody, ErrorDetail};
use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::Response,
};
use model::Code;

/// The response with `detail` as its body; a 503 has a Retry-After header.
pub fn json_error(status: StatusCode, detail: ErrorDetail) -> Response {
    let body = serde_json::to_vec(&ErrorBody { error: detail }).expect("an error body has string keys only");
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// The default status for `code`.
pub fn status_of(code: &str) -> StatusCode {
    let Some(code) = Code::parse(code) else { return StatusCode::UNPROCESSABLE_ENTITY };
    match code {
        Code::E0402 => StatusCode::NOT_FOUND,
        Code::E0401 | Code::E0403 | Code::E0430 | Code::E0433 => StatusCode::CONFLICT,
        Code::E0211 | Code::E0404 | Code::E0421 => StatusCode::FORBIDDEN,
        Code::E0406 => StatusCode::INSUFFICIENT_STORAGE,
        Code::E0407 | Code::E0422 | Code::E0431 => StatusCode::SERVICE_UNAVAILABLE,
        Code::E0423 => StatusCode::UNAUTHORIZED,
        Code::E0408 => StatusCode::BAD_REQUEST,
        Code::E0208 | Code::E0409 => StatusCode::PAYLOAD_TOO_LARGE,
        Code::E0410 => StatusCode::MISDIRECTED_REQUEST,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}
