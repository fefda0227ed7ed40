//! hello plus a cron trigger: logs each call. `?ms=` makes it take that long, `?status=` answer with that up to the attempt `?until=`.

use wstd::http::{Body, Error, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    // No client can set this header.
    let Some(attempt) = header("x-shoal-attempt").and_then(|attempt| attempt.parse::<u64>().ok()) else {
        return Ok(Response::builder().status(403).body(Body::empty())?);
    };
    println!("{} run {} attempt {attempt} of {}", request.uri().path(), header("ce-id").unwrap_or("-"), header("ce-time").unwrap_or("-"));
    let number = |name: &str| request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<u64>().ok());
    wstd::task::sleep(wstd::time::Duration::from_millis(number("ms=").unwrap_or(0))).await;
    let status = number("status=").filter(|_| attempt <= number("until=").unwrap_or(u64::MAX)).unwrap_or(200);
    Ok(Response::builder().status(u16::try_from(status)?).body(Body::empty())?)
}
