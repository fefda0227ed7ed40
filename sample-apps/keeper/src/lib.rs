//! hello for WASI 0.3 with state: concurrent requests share a sandbox, and can disturb each other in every known way.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use wasip3::{
    clocks::monotonic_clock,
    http::{
        client,
        types::{ErrorCode, Fields, Request, Response, Scheme},
    },
    wit_bindgen::{StreamReader, StreamResult, StreamWriter, spawn_local},
    wit_future, wit_stream,
};

/// Number of requests to `/count`.
static COUNT: AtomicU64 = AtomicU64::new(0);

/// Number of requests to `/meet`.
static MET: AtomicU64 = AtomicU64::new(0);

/// Number of streams whose client disconnected.
static ABANDONED: AtomicU64 = AtomicU64::new(0);

static HAS_STARTED: AtomicBool = AtomicBool::new(false);

const MILLISECOND: u64 = 1_000_000;

struct Keeper;

impl wasip3::exports::http::handler::Guest for Keeper {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        if !HAS_STARTED.swap(true, Relaxed) {
            top_level().await;
        }
        let target = request.get_path_with_query().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let number = query.rsplit('=').next().and_then(|value| value.parse().ok()).unwrap_or(1);
        match path {
            "/count" => Ok(text((COUNT.fetch_add(1, Relaxed) + 1).to_string())),
            "/abandoned" => Ok(text(ABANDONED.load(Relaxed).to_string())),
            "/meet" => Ok(text(meet(number).await)),
            "/sleep" => {
                monotonic_clock::wait_for(number * MILLISECOND).await;
                Ok(text(format!("slept for {number} ms")))
            }
            "/hold" => {
                let memory = std::hint::black_box(vec![1_u8; (number as usize) << 20]);
                monotonic_clock::wait_for(3_000 * MILLISECOND).await;
                Ok(text(format!("held {} bytes", memory.len())))
            }
            "/burn" => {
                burn(number);
                Ok(text(format!("computed for {number} ms")))
            }
            "/ask" => Ok(text(ask(query).await)),
            "/ask-older" => Ok(text(ask_older(query).await)),
            "/linger" => {
                spawn_local(linger());
                Ok(text("computes on".to_owned()))
            }
            "/timer" => {
                spawn_local(monotonic_clock::wait_for(number * MILLISECOND));
                Ok(text("has a timer".to_owned()))
            }
            "/echo" => Ok(echo(request)),
            "/forward" => forward(request, query.trim_start_matches("to=")).await,
            "/drip" => Ok(stream(|body| drip(body, number))),
            "/late" => Ok(stream(late)),
            "/length" => Ok(without_announced_body()),
            "/trap" => core::arch::wasm32::unreachable(),
            "/refuse" => Err(ErrorCode::ConfigurationError),
            "/exit" => {
                wasip3::cli::exit::exit(Err(()));
                unreachable!("the host does not return from an exit")
            }
            _ => Ok(text(format!("{target} is not known"))),
        }
    }
}

/// Waits for `START_MS`, and then fails if `START_FAILS` is set.
async fn top_level() {
    if let Some(millis) = std::env::var("START_MS").ok().and_then(|millis| millis.parse::<u64>().ok()) {
        monotonic_clock::wait_for(millis * MILLISECOND).await;
        assert!(std::env::var("START_FAILS").is_err(), "the top level fails");
    }
}

/// Waits for this number of concurrent requests.
async fn meet(wanted: u64) -> String {
    MET.fetch_add(1, Relaxed);
    while MET.load(Relaxed) < wanted {
        monotonic_clock::wait_for(MILLISECOND).await;
    }
    format!("{wanted} met")
}

/// Computes without yielding.
fn burn(millis: u64) {
    let until = monotonic_clock::now() + millis * MILLISECOND;
    while monotonic_clock::now() < until {
        for number in 0..10_000_u64 {
            std::hint::black_box(number);
        }
    }
}

/// Computes forever and yields regularly.
async fn linger() {
    loop {
        burn(1);
        monotonic_clock::wait_for(MILLISECOND / 10).await;
    }
}

/// Sends a request to another server, `127.0.0.1:80/path`, after a pause in which other requests can run. Returns the status.
async fn ask(target: &str) -> String {
    monotonic_clock::wait_for(10 * MILLISECOND).await;
    let (trailers, no_trailers) = wit_future::new(|| Ok(None));
    drop(trailers);
    let (request, _) = Request::new(Fields::new(), None, no_trailers, None);
    let (authority, path) = target.split_at(target.find('/').unwrap_or(target.len()));
    let set = [request.set_scheme(Some(&Scheme::Http)), request.set_authority(Some(authority)), request.set_path_with_query(Some(path))];
    if set.contains(&Err(())) {
        return format!("{target} is no target");
    }
    match client::send(request).await {
        Ok(response) => response.get_status_code().to_string(),
        Err(code) => format!("{code:?}"),
    }
}

/// The same with the blocking client of WASI 0.2, which blocks all requests in the sandbox until the response.
async fn ask_older(target: &str) -> String {
    use wasip2::http::{outgoing_handler, types};
    monotonic_clock::wait_for(10 * MILLISECOND).await;
    let request = types::OutgoingRequest::new(types::Fields::new());
    let (authority, path) = target.split_at(target.find('/').unwrap_or(target.len()));
    let set =
        [request.set_scheme(Some(&types::Scheme::Http)), request.set_authority(Some(authority)), request.set_path_with_query(Some(path))];
    if set.contains(&Err(())) {
        return format!("{target} is no target");
    }
    match outgoing_handler::handle(request, None) {
        Ok(answer) => {
            answer.subscribe().block();
            answer.get().map_or("no answer".to_owned(), |answer| format!("{:?}", answer.map(|answer| answer.map(|one| one.status()))))
        }
        Err(code) => format!("{code:?}"),
    }
}

/// Streams the request body back, then its trailers.
fn echo(request: Request) -> Response {
    let (done, result) = wit_future::new(|| Ok(()));
    drop(done);
    let (mut body, trailers) = Request::consume_body(request, result);
    let (mut sender, contents) = wit_stream::new();
    let (response, _) = Response::new(Fields::new(), Some(contents), trailers);
    spawn_local(async move { copy(&mut body, &mut sender).await });
    response
}

/// Forwards the request to another host.
async fn forward(request: Request, to: &str) -> Result<Response, ErrorCode> {
    let sets = [request.set_scheme(Some(&Scheme::Http)), request.set_authority(Some(to)), request.set_path_with_query(Some("/"))];
    if sets.contains(&Err(())) {
        return Err(ErrorCode::HttpRequestUriInvalid);
    }
    client::send(request).await
}

async fn copy(from: &mut StreamReader<u8>, to: &mut StreamWriter<u8>) {
    loop {
        let (result, bytes) = from.read(Vec::with_capacity(64 << 10)).await;
        if matches!(result, StreamResult::Complete(_)) && to.write_all(bytes).await.is_empty() {
            continue;
        }
        return;
    }
}

/// Sends lines until the client disconnects.
async fn drip(mut body: StreamWriter<u8>, every: u64) {
    while body.write_all(b"drip\n".to_vec()).await.is_empty() {
        monotonic_clock::wait_for(every * MILLISECOND).await;
    }
    ABANDONED.fetch_add(1, Relaxed);
}

/// Traps within the response body.
async fn late(mut body: StreamWriter<u8>) {
    drop(body.write_all(b"half of it".to_vec()).await);
    monotonic_clock::wait_for(MILLISECOND).await;
    core::arch::wasm32::unreachable()
}

/// Answers as frameworks answer HEAD.
fn without_announced_body() -> Response {
    let headers = Fields::from_list(&[("content-length".to_owned(), b"5".to_vec())]).expect("a valid header");
    let (_, contents) = wit_stream::new();
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    Response::new(headers, Some(contents), no_trailers).0
}

fn text(text: String) -> Response {
    stream(|mut body| async move { drop(body.write_all(text.into_bytes()).await) })
}

fn stream<W: Future<Output = ()> + 'static>(write: impl FnOnce(StreamWriter<u8>) -> W) -> Response {
    let (body, contents) = wit_stream::new();
    let (trailers, no_trailers) = wit_future::new(|| Ok(None));
    drop(trailers);
    let (response, _) = Response::new(Fields::new(), Some(contents), no_trailers);
    spawn_local(write(body));
    response
}

wasip3::http::service::export!(Keeper);
