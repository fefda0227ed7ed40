//! hello plus a Store: every request goes to the bucket that is linked as `notes`, so its whole HTTP form can be tried.

use wstd::http::{Body, Client, Error, Method, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    // The gateway leaves out the body of a response to HEAD.
    let method = if head.method == Method::HEAD { Method::GET } else { head.method };
    let mut outbound = Request::builder().method(method).uri(format!("http://notes.internal{target}"));
    for name in ["if-match", "if-none-match"] {
        if let Some(value) = head.headers.get(name) {
            outbound = outbound.header(name, value);
        }
    }
    Client::new().send(outbound.body(body)?).await
}
