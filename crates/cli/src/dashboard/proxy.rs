//! Forwards the reads of the dashboard to the cluster. No request header of the browser is forwarded.

use std::{convert::Infallible, sync::Arc};

use api::{
    client::{Body, Client, ClientError, ResponseBody, empty, full},
    v1::{ErrorBody, ErrorDetail},
};
use http::{Request, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::{Code, problem::chain};
use tokio::{net::TcpStream, sync::mpsc};

use super::guard::{Guard, Verdict};

/// The page has less than 100 KiB.
const PAGE_BYTES_MAX: usize = 4 << 20;

pub(super) struct Proxy {
    pub(super) client: Client,
    pub(super) guard: Guard,
    /// Ends the command when the token is no longer valid and cannot be renewed.
    pub(super) logged_out: mpsc::Sender<ErrorDetail>,
}

impl Proxy {
    pub(super) fn serve(self: Arc<Self>, stream: TcpStream) -> impl Future<Output = hyper::Result<()>> + Send {
        let service = service_fn(move |request: Request<Incoming>| self.clone().respond(request.into_parts().0));
        http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service)
    }

    async fn respond(self: Arc<Self>, request: Parts) -> Result<Response<Body>, Infallible> {
        Ok(match self.guard.check(&request) {
            Verdict::Forward(target) => self.forward(target).await.unwrap_or_else(|error| {
                if error.code == Code::E0423.as_str() {
                    // A full channel already holds an error.
                    let _ = self.logged_out.try_send(error.clone());
                }
                error_response(StatusCode::BAD_GATEWAY, error)
            }),
            Verdict::Redirect => {
                let response =
                    Response::builder().status(StatusCode::SEE_OTHER).header(header::LOCATION, format!("{}/", self.guard.prefix));
                response.body(empty()).expect("the prefix is hexadecimal")
            }
            Verdict::Refuse => {
                let help = "paste the URL that `shoal dashboard` printed into the address bar";
                error_response(StatusCode::FORBIDDEN, ErrorDetail::new(Code::E0410, "this proxy serves only its own dashboard", help))
            }
        })
    }

    async fn forward(&self, target: &str) -> Result<Response<Body>, ErrorDetail> {
        let response = self.client.get_raw(target).await.map_err(|error| match error {
            ClientError::Refused { error, .. } => *error,
            error => ErrorDetail::new(Code::E0605, chain(&error), ""),
        })?;
        let (mut head, body) = response.into_parts();
        if head.status == StatusCode::UNAUTHORIZED {
            return Err(ErrorDetail::new(Code::E0423, "the token has expired or was revoked", "log in again:   shoal login"));
        }
        for name in [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING] {
            head.headers.remove(name);
        }
        let body = if target.split('?').next() == Some("/") { without_login_form(body).await? } else { streamed(body) };
        Ok(Response::from_parts(head, body))
    }
}

fn streamed(body: ResponseBody) -> Body {
    body.map_err(Into::into).boxed_unsync()
}

/// Servers mark the page for remote users, so that it asks for a token first.
async fn without_login_form(mut body: ResponseBody) -> Result<Body, ErrorDetail> {
    let mut page = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.ok().filter(|_| page.len() < PAGE_BYTES_MAX);
        let frame = frame.ok_or_else(|| ErrorDetail::new(Code::E0605, "the page is incomplete or too large", "reload it"))?;
        page.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok(full(String::from_utf8_lossy(&page).replacen("<body data-needs-token>", "<body>", 1)))
}

fn error_response(status: StatusCode, error: ErrorDetail) -> Response<Body> {
    let body = full(serde_json::to_vec(&ErrorBody { error }).expect("an error has string keys only"));
    Response::builder().status(status).header(header::CONTENT_TYPE, "application/json").body(body).expect("the header is a constant")
}
