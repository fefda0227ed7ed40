//! A component for WebSockets that answers as its client says, for tests.
//!
//! A text message is a script: lines `NAME: VALUE`, an empty line, and the body. The script of `open` is in the request headers `do-NAME`.
//! `status` sets the status, `broadcast` sends the body to a channel instead, `show` answers with those request headers, `repeat` repeats the
//! body, `panic` panics, and other names become response headers. A binary message returns as it is. `close` is told to the channel `closed`.

use wstd::http::{Body, Client, Error, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let (head, mut body) = request.into_parts();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("-");
    let show = |names: &str| names.split(' ').map(header).collect::<Vec<_>>().join(" ");
    let contents = body.contents().await?.to_vec();
    let text = String::from_utf8_lossy(&contents);
    let (lines, text) = text.split_once("\n\n").unwrap_or((&text, ""));
    let script: Vec<(&str, &str)> = match header("x-shoal-event") {
        "close" => return broadcast("closed", show("x-shoal-connection x-shoal-close-code x-shoal-state")).await,
        "message" if header("content-type") == "application/octet-stream" => return Ok(Response::new(contents.into())),
        "message" => lines.lines().filter_map(|line| line.split_once(": ")).collect(),
        _ => head.headers.iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix("do-")?, value.to_str().ok()?))).collect(),
    };
    let (mut response, mut text) = (Response::builder().header("content-type", "text/plain"), text.to_owned());
    for (name, value) in script {
        match name {
            "status" => response = response.status(value),
            "broadcast" => return broadcast(value, text).await,
            "show" => text = show(value),
            "repeat" => text = text.repeat(value.parse()?),
            "panic" => panic!("{value}"),
            _ => response = response.header(name, value),
        }
    }
    Ok(response.body(text.into())?)
}

async fn broadcast(channel: &str, text: String) -> Result<Response<Body>, Error> {
    let request = Request::post(format!("http://shoal.internal/channels/{channel}")).header("content-type", "text/plain");
    Client::new().send(request.body(Body::from(text))?).await
}
