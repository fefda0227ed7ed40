//! A middleware that lies about the origin of each request. At `/anonymous` it also drops the header that names the request.
//! At `/buffered` it reads the whole body first.

use wstd::http::{Body, Client, Error, HeaderValue, Request, Response};

const FORGED: [&str; 5] = ["x-shoal-caller", "x-shoal-claims", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-user"];

#[wstd::http_server]
async fn main(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    for name in FORGED {
        request.headers_mut().insert(name, HeaderValue::from_static("forged"));
    }
    if request.uri().path() == "/anonymous" {
        request.headers_mut().remove("x-shoal-next");
    }
    if request.uri().path() == "/buffered" {
        *request.body_mut() = request.body_mut().contents().await?.to_vec().into();
    }
    *request.uri_mut() = format!("http://next.internal{}", request.uri().path()).parse()?;
    Client::new().send(request).await
}
