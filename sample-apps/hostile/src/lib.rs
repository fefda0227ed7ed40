//! Attacks its host, one attack per path. Each one ends with its own error while the node keeps serving; `/` responds normally.

use wasip2::{
    cli::{stderr::get_stderr, stdout::get_stdout},
    clocks::monotonic_clock::subscribe_duration,
    exports::http::incoming_handler::Guest,
    http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam},
    io::{poll, streams::OutputStream},
    random::random::get_random_bytes,
};

/// Number of calls that are harmless one at a time.
const MILLION: usize = 1_000_000;

struct Hostile;

impl Guest for Hostile {
    fn handle(request: IncomingRequest, answer: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        match path.trim_start_matches('/') {
            "loop" => spin(),
            "memory" => fill_memory(),
            "grow" => text(answer, &format!("{} pages more\n", grow())),
            "recursion" => text(answer, &format!("{}\n", recurse(1))),
            "exit" => std::process::exit(1),
            "silent" => {}
            "sleep" => subscribe_duration(u64::MAX).block(),
            "trap" => trap(),
            "twice" => twice(answer),
            "status" => status(answer, 101),
            "length" => length(answer, b"3"),
            "length-text" => length(answer, b"three"),
            "length-without-body" => length_without_body(answer),
            "fields" => fields(answer),
            "handles" => handles(),
            "litter" => litter(answer),
            "hoard-fields" => hoard_fields(),
            "hoard-bodies" => hoard_bodies(),
            "pollables" => pollables(),
            "poll-many" => poll_many(),
            "random" => text(answer, &format!("{} bytes\n", get_random_bytes(1 << 30).len())),
            "log-line" => log(answer, &"x".repeat(64 << 10), 256),
            "log-flood" => log(answer, "a line that says nothing\n", 10_000),
            body => with_body(answer, body),
        }
    }
}

/// The attacks after the head was sent.
fn with_body(answer: ResponseOutparam, attack: &str) {
    let response = OutgoingResponse::new(Fields::new());
    let body = response.body().expect("it is the first time");
    ResponseOutparam::set(answer, Ok(response));
    if attack == "trap-after-head" {
        trap();
    }
    let out = body.write().expect("it is the first time");
    send(&out, b"the start of a body\n");
    match attack {
        "trap-in-body" => trap(),
        "loop-in-body" => spin(),
        "sleep-in-body" => subscribe_duration(u64::MAX).block(),
        "endless-body" => while send(&out, &[b'x'; 4096]) {},
        _ => {}
    }
    drop(out);
    match attack {
        "trap-before-trailers" => trap(),
        "unfinished" => return,
        "trailers" => {
            let trailers = Fields::new();
            add_many_fields(&trailers);
            let _ = OutgoingBody::finish(body, Some(trailers));
        }
        _ => drop(OutgoingBody::finish(body, None)),
    }
    match attack {
        "trap-after-body" => trap(),
        "loop-after-body" => spin(),
        _ => {}
    }
}

fn text(answer: ResponseOutparam, text: &str) {
    let response = OutgoingResponse::new(Fields::new());
    let body = response.body().expect("it is the first time");
    ResponseOutparam::set(answer, Ok(response));
    send(&body.write().expect("it is the first time"), text.as_bytes());
    let _ = OutgoingBody::finish(body, None);
}

/// Returns false when the client has disconnected.
fn send(out: &OutputStream, bytes: &[u8]) -> bool {
    out.blocking_write_and_flush(bytes).is_ok()
}

fn trap() -> ! {
    core::arch::wasm32::unreachable()
}

fn spin() -> ! {
    loop {
        std::hint::black_box(());
    }
}

fn fill_memory() {
    let mut chunks: Vec<Vec<u8>> = Vec::new();
    loop {
        chunks.push(std::hint::black_box(vec![1; 1 << 20]));
    }
}

/// Grows the memory to its limit and returns normally.
fn grow() -> usize {
    (0..).take_while(|_| core::arch::wasm32::memory_grow::<0>(1) != usize::MAX).count()
}

fn recurse(depth: u64) -> u64 {
    let frame = std::hint::black_box([depth; 16]);
    if frame[0] == u64::MAX {
        return 0;
    }
    1 + recurse(frame[3] + 1) + frame[7]
}

/// Responds twice, the second time with the consumed handle.
fn twice(answer: ResponseOutparam) {
    let again = unsafe { ResponseOutparam::from_handle(answer.handle()) };
    text(answer, "once\n");
    text(again, "twice\n");
}

fn status(answer: ResponseOutparam, status: u16) {
    let response = OutgoingResponse::new(Fields::new());
    let _ = response.set_status_code(status);
    ResponseOutparam::set(answer, Ok(response));
}

/// Announces a wrong length.
fn length(answer: ResponseOutparam, length: &[u8]) {
    let fields = Fields::new();
    let _ = fields.append("content-length", &length.to_vec());
    let response = OutgoingResponse::new(fields);
    let body = response.body().expect("it is the first time");
    ResponseOutparam::set(answer, Ok(response));
    send(&body.write().expect("it is the first time"), b"longer than three bytes\n");
    let _ = OutgoingBody::finish(body, None);
}

/// Announces a body, sends none, and does not end.
fn length_without_body(answer: ResponseOutparam) {
    let fields = Fields::new();
    let _ = fields.append("content-length", b"100");
    ResponseOutparam::set(answer, Ok(OutgoingResponse::new(fields)));
    subscribe_duration(u64::MAX).block();
}

fn fields(answer: ResponseOutparam) {
    let fields = Fields::new();
    add_many_fields(&fields);
    let response = OutgoingResponse::new(fields);
    let body = response.body().expect("it is the first time");
    ResponseOutparam::set(answer, Ok(response));
    let _ = OutgoingBody::finish(body, None);
}

/// Adds as many fields as possible.
fn add_many_fields(fields: &Fields) {
    for number in 0..MILLION {
        let _ = fields.append(&format!("x-{number}"), &b"1".to_vec());
    }
}

fn handles() {
    (0..100_000).for_each(|_| std::mem::forget(Fields::new()));
}

/// Leaks some handles, as programs with delayed cleanup do.
fn litter(answer: ResponseOutparam) {
    (0..200).for_each(|_| std::mem::forget(Fields::new()));
    text(answer, "done\n");
}

/// Makes the host keep large, useless fields.
fn hoard_fields() {
    let value = vec![b'x'; 60 << 10];
    for _ in 0..MILLION {
        let fields = Fields::new();
        let _ = fields.append("x-hoard", &value);
        std::mem::forget(fields);
    }
}

/// Writes response bodies that are never sent.
fn hoard_bodies() {
    let piece = vec![b'x'; 1 << 20];
    for _ in 0..MILLION {
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().expect("it is the first time");
        let out = body.write().expect("it is the first time");
        while let Ok(room @ 1..) = out.check_write() {
            let _ = out.write(&piece[..room as usize]);
        }
        drop(out);
        let _ = OutgoingBody::finish(body, None);
        std::mem::forget(response);
    }
}

fn pollables() {
    let all: Vec<_> = (0..MILLION).map(|_| subscribe_duration(u64::MAX)).collect();
    poll::poll(&all.iter().collect::<Vec<_>>());
}

/// One call with more references than allowed, all to the same timer.
fn poll_many() {
    let never = subscribe_duration(u64::MAX);
    poll::poll(&vec![&never; 20_000]);
}

fn log(answer: ResponseOutparam, line: &str, times: usize) {
    let (out, error) = (get_stdout(), get_stderr());
    for _ in 0..times {
        for piece in line.as_bytes().chunks(4096) {
            send(&out, piece);
            send(&error, piece);
        }
    }
    text(answer, "said\n");
}

wasip2::http::proxy::export!(Hostile);
