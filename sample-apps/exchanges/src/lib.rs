//! Reads its request and writes its response in the order that the path names, and logs what it saw under the label in
//! the query. With the variable `RELAY` it passes each request to the link `api` instead.

use wasip3::{
    cli::environment::get_environment,
    clocks::monotonic_clock::wait_for,
    http::{
        client,
        types::{ErrorCode, Fields, Request, Response},
    },
    wit_bindgen::{StreamResult, StreamWriter, spawn_local},
    wit_future, wit_stream,
};

type Trailers = Result<Option<Fields>, ErrorCode>;

const LINK: &str = "api.internal";

struct Exchanges;

impl wasip3::exports::http::handler::Guest for Exchanges {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let target = request.get_path_with_query().unwrap_or_default();
        let path = target.split('?').next().unwrap_or_default();
        if !get_environment().iter().any(|(name, _)| name == "RELAY") {
            return Ok(respond(path, request).await);
        }
        if let Some(target) = target.strip_prefix("/trap") {
            upload_and_trap(target);
        }
        request.set_authority(Some(LINK)).expect("a valid host");
        client::send(request).await
    }
}

async fn respond(path: &str, request: Request) -> Response {
    match path {
        "/read" => text(200, &[], read(request, None).await),
        "/refuse" => text(401, &[], "no".to_owned()),
        "/ignore" => text(200, &[], "x".repeat(2_000_000)),
        "/headers" => text(200, &[("x-shoal-failed", "E0510")], format!("length {}", request.get_headers().has("content-length"))),
        "/accept" | "/accept-empty" => {
            spawn_local(async { drop(read(request, None).await) });
            if path == "/accept" { text(202, &[], "ok".to_owned()) } else { text(204, &[], String::new()) }
        }
        "/accept-length" => stream(202, &[("content-length", "2")], |mut body| async move {
            body.write_all(b"ok".to_vec()).await;
            read(request, None).await;
            Ok(None)
        }),
        "/report" => stream(200, &[], |mut body| async move {
            body.write_all(read(request, None).await.into_bytes()).await;
            Ok(None)
        }),
        "/echo" => stream(200, &[("trailer", "x-sum")], |mut body| async move {
            Ok(Some(fields(&[("x-sum", &read(request, Some(&mut body)).await), ("x-shoal-failed", "E0510")])))
        }),
        "/break" | "/break-length" => stream(200, if path == "/break" { &[] } else { &[("content-length", "9")] }, |mut body| async move {
            body.write_all(b"half".to_vec()).await;
            read(request, None).await;
            Err(ErrorCode::InternalError(None))
        }),
        "/endless" => stream(200, &[], |mut body| async move {
            while body.write_all(b"x".to_vec()).await.is_empty() {
                wait_for(10_000_000).await;
            }
            println!("{} saw: no reader", label(&request));
            Ok(None)
        }),
        _ => text(404, &[], String::new()),
    }
}

fn label(request: &Request) -> String {
    request.get_path_with_query().unwrap_or_default().rsplit('?').next().unwrap_or_default().to_owned()
}

/// Reads the request body and copies it to `echo`. Logs and returns how it ended.
async fn read(request: Request, mut echo: Option<&mut StreamWriter<u8>>) -> String {
    let label = label(&request);
    println!("{label} reads");
    let (done, result) = wit_future::new(|| Ok(()));
    drop(done);
    let (mut body, trailers) = Request::consume_body(request, result);
    let mut count = 0;
    loop {
        let (result, bytes) = body.read(Vec::with_capacity(64 << 10)).await;
        count += bytes.len();
        if let Some(echo) = &mut echo {
            echo.write_all(bytes).await;
        }
        if !matches!(result, StreamResult::Complete(_)) {
            break;
        }
    }
    drop(body);
    let outcome = match trailers.await {
        Ok(Some(trailers)) if trailers.has("x-sum") => format!("{count} bytes and a trailer"),
        Ok(_) => format!("{count} bytes"),
        Err(_) => "an error".to_owned(),
    };
    println!("{label} saw: {outcome}");
    outcome
}

/// Starts an upload with the client of WASI 0.2, waits for the response, and traps.
fn upload_and_trap(target: &str) {
    use wasip2::http::{outgoing_handler, types};
    let request = types::OutgoingRequest::new(types::Fields::new());
    request.set_method(&types::Method::Post).expect("a valid method");
    request.set_scheme(Some(&types::Scheme::Http)).expect("a valid scheme");
    request.set_authority(Some(LINK)).expect("a valid host");
    request.set_path_with_query(Some(target)).expect("a valid path");
    let body = request.body().expect("the first call");
    let response = outgoing_handler::handle(request, None).expect("the link exists");
    let output = body.write().expect("the first call");
    output.blocking_write_and_flush(b"half").expect("the callee reads");
    response.subscribe().block();
    std::process::abort()
}

fn text(status: u16, headers: &[(&str, &str)], text: String) -> Response {
    stream(status, headers, |mut body| async move {
        body.write_all(text.into_bytes()).await;
        Ok(None)
    })
}

fn stream<W>(status: u16, headers: &[(&str, &str)], write: impl FnOnce(StreamWriter<u8>) -> W) -> Response
where
    W: Future<Output = Trailers> + 'static,
{
    let (body, contents) = wit_stream::new();
    let (end, trailers) = wit_future::new(|| Ok(None));
    let (response, _) = Response::new(fields(headers), Some(contents), trailers);
    response.set_status_code(status).expect("a valid status");
    let written = write(body);
    spawn_local(async move { drop(end.write(written.await).await) });
    response
}

fn fields(pairs: &[(&str, &str)]) -> Fields {
    let pairs: Vec<_> = pairs.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec())).collect();
    Fields::from_list(&pairs).expect("valid fields")
}

wasip3::http::service::export!(Exchanges);
