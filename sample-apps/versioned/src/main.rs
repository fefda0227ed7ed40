//! hello plus a release that can go wrong: answers with the variable `VERSION`, and fails as `FAULT` says. `/call` adds the answer of the link `next`.

use std::hash::{BuildHasher as _, RandomState};

use wstd::http::{Body, Client, Error, Request, Response};
use wstd::time::Duration;

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let version = std::env::var("VERSION").unwrap_or_default();
    let fails = match std::env::var("FAULT").unwrap_or_default().as_str() {
        "always" => true,
        "one-in-five" => RandomState::new().hash_one(0).is_multiple_of(5),
        "hang" => {
            wstd::task::sleep(Duration::from_secs(3_600)).await;
            true
        }
        // Like a database that is away, this fails in every version.
        _ => request.uri().path() == "/outage",
    };
    if fails {
        eprintln!("version {version} cannot answer {}", request.uri().path());
        return Ok(Response::builder().status(500).body(Body::empty())?);
    }
    if request.uri().path() != "/call" {
        return Ok(Response::new(version.into()));
    }
    let (head, mut body) = Client::new().send(Request::get("http://next.internal/").body(Body::empty())?).await?.into_parts();
    Ok(Response::builder().status(head.status).body(format!("{version} {}", body.str_contents().await?).into())?)
}
