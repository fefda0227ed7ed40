//! Calls its dependency with the path, and responds with the result. `?N` repeats the call N times. `/own` shows its own `PASSWORD`.

use wstd::http::{Body, Error, Request, Response};

mod bindings {
    wit_bindgen::generate!({ path: "../../wiki/wit", world: "user" });
}

use bindings::acme::markdown::render;

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let calls: u32 = request.uri().query().map_or(Ok(1), str::parse)?;
    let answer = match request.uri().path().trim_start_matches('/') {
        "own" => std::env::var("PASSWORD")?,
        text => (0..calls).fold(String::new(), |_, _| render::to_html(text)),
    };
    Ok(Response::new(answer.into()))
}
