//! Makes the one call that the path names and nothing else, for `cargo xtask bench calls`. `calls-js` is the same in JavaScript.
//!
//! | request | call | answer |
//! |---|---|---|
//! | `GET /call/HOST` | `GET http://HOST/` | its body |
//! | `GET /http/KEY`, `GET /keyvalue/KEY` | reads from the link `store` | the value |
//! | `PUT /http/KEY`, `PUT /keyvalue/KEY` | writes the body to it | `done` |
//! | `POST /publish/TOPIC` | publishes the body over the link `queue` | `done` |
//! | `GET /allocate/` | none; it fills 400 KiB of new memory | `done` |
//! | any other | none | that of `hello` |

use wstd::http::{Body, Client, Error, Method, Request, Response};

mod bindings {
    wit_bindgen::generate!({ world: "calls", generate_all });
}

use bindings::wasi::keyvalue::store;

const DONE: &str = "done\n";

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let (head, mut body) = request.into_parts();
    let path = head.uri.path();
    let (kind, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let answer = match (head.method, kind) {
        (Method::GET, "call") => get(format!("http://{name}/")).await?,
        (Method::GET, "http") => get(format!("http://store.internal/{name}")).await?,
        (Method::PUT, "http") => send(Method::PUT, format!("http://store.internal/{name}"), body.contents().await?).await?,
        (Method::GET, "keyvalue") => store::open("store")?.get(name)?.ok_or_else(|| Error::msg("no such key"))?.into(),
        (Method::PUT, "keyvalue") => store::open("store")?.set(name, body.contents().await?).map(|()| DONE)?.into(),
        (Method::POST, "publish") => send(Method::POST, format!("http://queue.internal/{name}"), body.contents().await?).await?,
        (Method::GET, "allocate") => allocate().into(),
        _ => format!("Hello from Shoal! You asked for {path}\n").into(),
    };
    Ok(Response::new(answer))
}

/// In many pieces, as a request that parses and renders a document does.
fn allocate() -> &'static str {
    std::hint::black_box((0..100).map(|number| vec![number | 1_u8; 4 << 10]).collect::<Vec<_>>());
    DONE
}

async fn get(url: String) -> Result<Body, Error> {
    // For `Body::empty()` wstd writes zero bytes, which fails once a host has sent the GET and closed its body.
    let no_frames = Body::from_http_body(Body::empty().into_boxed_body());
    Ok(call(Request::get(url).body(no_frames)?).await?.contents().await?.into())
}

async fn send(method: Method, url: String, body: &[u8]) -> Result<Body, Error> {
    call(Request::builder().method(method).uri(url).body(body.into())?).await?;
    Ok(DONE.into())
}

async fn call(request: Request<Body>) -> Result<Body, Error> {
    let response = Client::new().send(request).await?;
    if !response.status().is_success() {
        return Err(Error::msg(format!("the call was answered with {}", response.status())));
    }
    Ok(response.into_body())
}
