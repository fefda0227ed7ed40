//! `task` for WASI 0.3.

#[path = "../../task/src/script.rs"]
mod script;

use wasip3::{
    cli::{environment, exit::exit_with_code as exit, stdout},
    clocks::monotonic_clock,
    http::{
        client,
        types::{Fields, Method, Request, Response, Scheme},
    },
    wit_bindgen::spawn_local,
    wit_future, wit_stream,
};

struct Task;

impl wasip3::exports::cli::run::Guest for Task {
    async fn run() -> Result<(), ()> {
        script::run(environment::get_arguments().into_iter().skip(1).collect()).await.map_err(|error| eprintln!("{error}"))
    }
}

async fn print(text: String) {
    let (mut output, contents) = wit_stream::new();
    let written = stdout::write_via_stream(contents);
    output.write_all(text.into_bytes()).await;
    drop(output);
    let _ = written.await;
}

async fn sleep(millis: u64) {
    monotonic_clock::wait_for(millis.saturating_mul(1_000_000)).await;
}

/// GET, or PUT with a `value`. Returns status and body.
async fn send(url: &str, value: Option<String>) -> Result<(u16, String), String> {
    let method = if value.is_some() { Method::Put } else { Method::Get };
    let contents = value.map(|value| {
        let (mut body, contents) = wit_stream::new();
        spawn_local(async move { drop(body.write_all(value.into_bytes()).await) });
        contents
    });
    let (trailers, no_trailers) = wit_future::new(|| Ok(None));
    drop(trailers);
    let (request, _) = Request::new(Fields::new(), contents, no_trailers, None);
    let (scheme, target) = url.split_once("://").ok_or_else(|| format!("`{url}` is not a URL"))?;
    let (authority, path) = target.split_at(target.find('/').unwrap_or(target.len()));
    let set = [
        request.set_method(&method),
        request.set_scheme(Some(if scheme == "https" { &Scheme::Https } else { &Scheme::Http })),
        request.set_authority(Some(authority)),
        request.set_path_with_query(Some(path)),
    ];
    if set.contains(&Err(())) {
        return Err(format!("`{url}` is not a URL"));
    }
    let response = client::send(request).await.map_err(|code| format!("{url}: {code:?}"))?;
    let status = response.get_status_code();
    let (done, result) = wit_future::new(|| Ok(()));
    drop(done);
    let (body, _trailers) = Response::consume_body(response, result);
    Ok((status, String::from_utf8_lossy(&body.collect().await).into_owned()))
}

wasip3::cli::command::export!(Task);
