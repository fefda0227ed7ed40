//! Extractors for requests and the JSON response. Failures become the error body of the API.

use api::limits::JSON_BYTES_MAX;
use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, FromRequestParts, Path, Request},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use control::admission::{caller::Caller, principal};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use model::{Code, id::AppId};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{api_error::ApiError, limits::BODY_IDLE_MAX};

/// A JSON body of at most `BYTES_MAX` bytes.
pub(crate) struct Json<T, const BYTES_MAX: usize = JSON_BYTES_MAX>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned, const BYTES_MAX: usize> FromRequest<S> for Json<T, BYTES_MAX> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        parse_json(&read_json_body(request, BYTES_MAX).await?).map(Self)
    }
}

/// Reads a JSON body without parsing it.
pub(crate) async fn read_json_body(request: Request, bytes_max: usize) -> Result<Bytes, ApiError> {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    // Browsers send this content type to another site only after a CORS preflight, which rejects forms of foreign pages.
    if !kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json") {
        let error = ApiError::new(Code::E0408, "the Content-Type is not JSON", "send `Content-Type: application/json`");
        return Err(error.status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let late = |_| ApiError::new(Code::E0408, format!("the body was not complete within {} s", BODY_IDLE_MAX.as_secs()), "");
    let whole = timeout(BODY_IDLE_MAX, Limited::new(request.into_body(), bytes_max).collect()).await.map_err(late)?;
    whole.map(|whole| whole.to_bytes()).map_err(|error| body_error(&*error, bytes_max))
}

pub(crate) fn parse_json<T: DeserializeOwned>(text: &[u8]) -> Result<T, ApiError> {
    let wrong = |error| ApiError::new(Code::E0408, format!("the body cannot be read: {error}"), "/openapi.json describes its format");
    serde_json::from_slice(text).map_err(wrong)
}

fn body_error(error: &(dyn std::error::Error + Send + Sync + 'static), bytes_max: usize) -> ApiError {
    if error.is::<LengthLimitError>() {
        return ApiError::new(Code::E0409, format!("the body has more than {bytes_max} bytes"), "send fewer documents at once");
    }
    ApiError::new(Code::E0408, format!("the body was interrupted: {error}"), "send it again")
}

pub(crate) struct Query<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let query = axum::extract::Query::<T>::try_from_uri(&parts.uri);
        let wrong = |error| ApiError::new(Code::E0408, format!("the query cannot be read: {error}"), "/openapi.json lists the parameters");
        query.map(|axum::extract::Query(query)| Self(query)).map_err(wrong)
    }
}

/// The app in `/v1/namespaces/NAMESPACE/apps/APP`.
pub(crate) struct AppPath(pub(crate) AppId);

impl<S: Send + Sync> FromRequestParts<S> for AppPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let names = Path::<(String, String)>::from_request_parts(parts, state).await;
        let Path((namespace, name)) = names.map_err(|error| ApiError::new(Code::E0408, error.to_string(), ""))?;
        let wrong = |error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), "");
        let namespace = namespace.parse().map_err(wrong)?;
        // Here and not in each handler, so that every path with an app is checked against the caller's namespace.
        if let Some(caller) = parts.extensions.get::<Caller>() {
            principal::check_namespace(&caller.principal, &namespace)?;
        }
        Ok(Self(AppId { namespace, name: name.parse().map_err(wrong)? }))
    }
}

/// A path parameter that is an id.
pub(crate) struct IdPath<T>(pub(crate) T);

impl<S: Send + Sync, T: std::str::FromStr<Err = model::id::InvalidId>> FromRequestParts<S> for IdPath<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let text = Path::<String>::from_request_parts(parts, state).await;
        let Path(text) = text.map_err(|error| ApiError::new(Code::E0408, error.to_string(), ""))?;
        text.parse().map(Self).map_err(|error| ApiError::new(Code::E0408, error.to_string(), ""))
    }
}

pub(crate) struct JsonResponse<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for JsonResponse<T> {
    fn into_response(self) -> Response {
        let body = serde_json::to_vec(&self.0).expect("wire types have string keys only");
        ([(header::CONTENT_TYPE, "application/json")], Body::from(body)).into_response()
    }
}
