//! A middleware. It admits the user in `USER` with the password in `PASSWORD`, and passes the request on with the user's name.

use std::env;

use subtle::ConstantTimeEq as _;
use wasip3::{
    http::{
        client,
        types::{ErrorCode, Fields, Request, Response, Scheme},
    },
    wit_future,
};

struct Login;

impl wasip3::exports::http::handler::Guest for Login {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        // The copy keeps `x-shoal-next`, which tells the host which request is passed on.
        let headers = request.get_headers().clone();
        let Some(user) = user_of(&headers) else { return Ok(challenge()) };
        let failed = |_| ErrorCode::InternalError(Some("a header cannot be changed".to_owned()));
        headers.delete("authorization").map_err(failed)?;
        headers.set("x-forwarded-user", &[user.into_bytes()]).map_err(failed)?;

        let (method, path) = (request.get_method(), request.get_path_with_query());
        let (body, trailers) = Request::consume_body(request, wit_future::new(|| Ok(())).1);
        let (next, _) = Request::new(headers, Some(body), trailers, None);
        next.set_method(&method)
            .and(next.set_scheme(Some(&Scheme::Http)))
            .and(next.set_authority(Some("next.internal")))
            .and(next.set_path_with_query(path.as_deref()))
            .map_err(|()| ErrorCode::HttpRequestUriInvalid)?;
        client::send(next).await
    }
}

fn user_of(headers: &Fields) -> Option<String> {
    let (user, password) = (env::var("USER").ok()?, env::var("PASSWORD").ok()?);
    let given = data_encoding::BASE64.decode(headers.get("authorization").first()?.strip_prefix(b"Basic ")?).ok()?;
    bool::from(given.ct_eq(format!("{user}:{password}").as_bytes())).then_some(user)
}

fn challenge() -> Response {
    let headers = Fields::from_list(&[("www-authenticate".to_owned(), b"Basic realm=\"wiki\"".to_vec())]).expect("a valid header");
    let (response, _) = Response::new(headers, None, wit_future::new(|| Ok(None)).1);
    response.set_status_code(401).expect("a valid status");
    response
}

wasip3::http::service::export!(Login);
