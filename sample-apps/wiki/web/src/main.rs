//! A page for the user whom `login` has admitted. The dependency `acme:markdown` renders it.

use wstd::http::{Body, Error, Request, Response};

mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "user" });
}

use bindings::acme::markdown::render;

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let user = request.headers().get("x-forwarded-user").and_then(|name| name.to_str().ok()).unwrap_or("stranger");
    let page = render::to_html(&format!("# Wiki\n\nWelcome, *{user}*."));
    Ok(Response::builder().header("content-type", "text/html; charset=utf-8").body(page.into())?)
}
