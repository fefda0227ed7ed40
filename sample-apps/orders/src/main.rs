//! hello plus a Queue: publishes what it is sent, and consumes it again.
//!
//! A message is `NAME [MILLISECONDS [STATUS [ATTEMPTS]]]`: the consumer takes that long, answers with that status up to that attempt, and otherwise
//! counts the message in the bucket `done`. A real consumer would set a key instead of adding to it, since a message can come twice.

use wstd::http::{Body, Client, Error, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    // Only a delivery of a message has this header.
    match request.headers().get("x-shoal-attempt").and_then(|attempt| attempt.to_str().ok()?.parse().ok()) {
        Some(attempt) => consume(request, attempt).await,
        None => publish(request).await,
    }
}

/// Passes the request to the Queue, and `/app` to the cluster.
async fn publish(request: Request<Body>) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let link = if target == "/app" { "shoal" } else { "queue" };
    let mut outbound = Request::builder().method(head.method).uri(format!("http://{link}.internal{target}"));
    for name in ["content-type", "idempotency-key", "ce-type"] {
        if let Some(value) = head.headers.get(name) {
            outbound = outbound.header(name, value);
        }
    }
    Client::new().send(outbound.body(body)?).await
}

async fn consume(request: Request<Body>, attempt: u64) -> Result<Response<Body>, Error> {
    let (head, mut body) = request.into_parts();
    let mut words = body.str_contents().await?.split_whitespace();
    let name = words.next().unwrap_or("empty");
    let [millis, status, attempts] = [0, 200, u64::MAX].map(|default| words.next().and_then(|word| word.parse().ok()).unwrap_or(default));
    wstd::task::sleep(wstd::time::Duration::from_millis(millis)).await;
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("-");
    println!("{name}: attempt {attempt} of {} {} {} {}", header("ce-source"), header("ce-id"), header("ce-type"), header("content-type"));
    if status != 200 && attempt <= attempts {
        return Ok(Response::builder().status(u16::try_from(status)?).body(format!("cannot handle {name}").into())?);
    }
    Client::new().send(Request::post(format!("http://done.internal/{name}?add=1")).body(Body::empty())?).await
}
