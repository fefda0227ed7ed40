//! hello plus latency: sleeps for `?ms=` milliseconds [1000] without using processor time, and holds `?mib=` MiB meanwhile [0].

use wstd::http::{Body, Error, Request, Response};
use wstd::time::{Duration, Instant};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let query = request.uri().query().unwrap_or_default();
    let number = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<u64>().ok());
    let millis = number("ms=").unwrap_or(1000);
    let _held: Vec<_> = (0..number("mib=").unwrap_or(0)).map(|_| std::hint::black_box(vec![1_u8; 1 << 20])).collect();
    let start = Instant::now();
    wstd::task::sleep(Duration::from_millis(millis)).await;
    Ok(Response::new(format!("slept for {} ms\n", start.elapsed().as_millis()).into()))
}
