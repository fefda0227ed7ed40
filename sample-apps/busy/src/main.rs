//! hello plus computing: splits its time 3:1 between two functions, for `shoal profile`. `/long` takes 250 times as long.

use std::hint::black_box;

use wstd::http::{Body, Error, Request, Response};

#[inline(never)]
fn three_parts(rounds: u32) -> u32 {
    (0..3 * rounds).fold(0, |sum, round| sum ^ black_box(round))
}

#[inline(never)]
fn one_part(rounds: u32) -> u32 {
    (0..rounds).fold(0, |sum, round| sum ^ black_box(round))
}

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let rounds = if request.uri().path() == "/long" { 100_000_000 } else { 400_000 };
    Ok(Response::new(format!("{} {}\n", three_parts(rounds), one_part(rounds)).into()))
}
