//! The checks of each foreign program, taken from its authors' tests. Owns the table; must never be relaxed for a failing program.

/// One request with its expected result. For [`Expected::Refused`] the deployment itself is checked, for [`Expected::Logged`] the log after the
/// previous requests.
#[derive(Debug, Clone)]
pub struct Probe {
    /// Method.
    pub method: &'static str,
    /// Path and query.
    pub path: &'static str,
    /// Headers besides Host and the length.
    pub fields: Vec<(&'static str, String)>,
    /// Body.
    pub body: String,
    /// Trailer of the request; the response must be able to carry trailers, too.
    pub trailer: Option<(&'static str, &'static str)>,
    /// The expected result.
    pub expected: Expected,
}

/// Expected result of a probe.
#[derive(Debug, Clone)]
pub enum Expected {
    /// A response with this status that contains this text.
    Answer {
        /// Status.
        status: u16,
        /// Text in head, body or trailers; empty for any.
        holds: String,
    },
    /// The deployment is rejected with an error that contains this text.
    Refused(&'static str),
    /// The log contains this text now or in a moment.
    Logged(&'static str),
}

/// The probes of the program `STEM.wasm`; `external` is the address of a server that it may call.
pub fn probes(stem: &str, external: &str) -> Vec<Probe> {
    let url = || ("url", format!("http://{external}/a"));
    let echo = || post("/echo", "an echo, please", "an echo, please");
    // About the size of the authors' tests.
    let large = "And the mome raths outgrabe. ".repeat(1 << 15);
    // One allowed URL and one denied URL.
    let hash_all = |holds| with(with(get("/hash-all", 200, holds), url()), ("url", "http://forbidden.com".to_owned()));
    match stem {
        "p2_api_proxy" | "p3_api_proxy" => vec![get("/", 200, "hello, world!")],
        "p2_api_proxy_streaming" => vec![
            echo(),
            post("/echo", &large, &large),
            hash_all("/a: ahwjqaaXDNvfNuXhkT/l7y4bbDM/IzBBr4qJd4ZGVNU\n"),
            hash_all("http://forbidden.com/: ErrorCode::HttpRequestDenied\n"),
            with(post("/double-echo", "there and back", "there and back"), url()),
            with(post("/double-echo", &large, &large), url()),
        ],
        "p2_cli_serve_hello_world" | "p3_cli_serve_hello_world" => vec![get("/", 200, "Hello, WASI!")],
        "p2_cli_serve_authority_and_scheme" => vec![get("/", 200, "")],
        "p2_cli_serve_config" => vec![get("/", 200, "world")],
        "p2_cli_serve_echo_env" => vec![with(get("/", 200, "env: hello"), ("env", "GREETING".to_owned()))],
        "p2_cli_serve_return_before_set" | "p2_cli_serve_trap_before_set" => vec![get("/", 500, "E0510")],
        "p2_cli_serve_with_print" => vec![
            get("/", 200, ""),
            logged("| this is half a print to stdout\n"),
            logged("! this is half a print to stderr\n"),
            logged("! start a print 1234\n"),
        ],
        "p3_cli_serve_post_return" => vec![get("/", 200, ""), logged("please see me")],
        "p2_cli_serve_sleep" | "p3_cli_serve_sleep" => vec![get("/", 504, "E0505")],
        "p2_cli_serve_keyvalue" => vec![get("/", 200, "world")],
        "p3_http_middleware" => vec![refused("a middleware")],
        // It forwards requests through an import of its own, which its authors compose first.
        "p3_http_middleware_with_chain" => vec![refused("`local:local` is not a package of this host"), refused("uses:")],
        // It returns the response of the called server.
        "p2_api_proxy_forward_request" => vec![get("/a", 200, "from afar"), get("/", 200, "x-wasmtime-test-method: GET")],
        // It calls a host that does not exist.
        "p3_http_forbidden_headers" => vec![get("/", 500, "E0510"), logged("E0313: outbound HTTP to http://p3-test:80 denied")],
        "p3_http_echo" => echoes(&large),
        "p3_http_proxy" => vec![
            with(get("/", 200, "from afar"), url()),
            with(post("/", "there and back", "there and back"), url()),
            with(post("/", &large, &large), url()),
            get("/", 400, ""),
        ],
        "componentize-py-http" | "componentize-py-http-p3" => vec![echo(), get("/", 400, "")],
        "wstd_http_server" => vec![
            get("/", 200, "Hello, wasi:http/proxy world!"),
            get("/wait-response", 200, "slept for"),
            get("/wait-body", 200, "slept for"),
            get("/stream-body", 200, "stream"),
            echo(),
            with(get("/echo-headers", 200, "x-a: b"), ("x-a", "b".to_owned())),
            with(get("/response-status", 401, ""), ("x-response-status", "401".to_owned())),
            get("/response-fail", 500, "E0510"),
            // The authors expect a broken connection, because their head is sent before the body fails.
            get("/response-body-fail", 500, "E0510"),
            get("/nowhere", 404, ""),
        ],
        "wstd_http_server_proxy" => vec![get("/", 404, "")],
        "wstd_axum_hello_world" | "wstd_axum_hello_world_nomacro" => vec![get("/", 200, "Hello, World!")],
        "jco-http-hello-world" => vec![get("/", 200, "Hello from Javascript!")],
        "jco-http-server-fetch-handler" => vec![get("/", 200, "Hello World")],
        _ => command(stem),
    }
}

/// Programs of `wasi:cli/run`, whose exit status is the result of their checks; all others must only respond.
fn command(stem: &str) -> Vec<Probe> {
    let fails = |why| vec![get("/", 500, "E0510"), logged(why)];
    match stem {
        // Header maps that grow to the limit of the host: with WASI 0.3 the program gets an error.
        _ if stem.starts_with("p2_cli_http_headers_p2") => fails("bytes of header fields in one map"),
        _ if stem.starts_with("p2_cli_http_headers_p3") => vec![get("/", 200, ""), logged("error received")],
        // Their authors' host forbids an additional custom header.
        _ if stem.ends_with("_outbound_request_invalid_header") => fails("hdrs.append(\"custom-forbidden-header\""),
        // They request a tunnel, which is not supported.
        _ if stem.ends_with("_outbound_request_invalid_version") => fails("unexpected error: ErrorCode::HttpRequestMethodInvalid"),
        _ => vec![get("/", 200, "")],
    }
}

/// Responses to a request with headers, body and trailers, through both code paths of the program, and to a large request.
fn echoes(large: &str) -> Vec<Probe> {
    let body = "And the mome raths outgrabe";
    let asked = |holds| with(trailed(post("/", body, holds), ("fizz", "buzz")), ("foo", "bar".to_owned()));
    let straight = |holds| with(asked(holds), ("x-host-to-host", "true".to_owned()));
    let holds = [body, "foo: bar\n", "fizz: buzz\n"];
    holds.into_iter().map(asked).chain(holds.into_iter().map(straight)).chain([post("/", large, large)]).collect()
}

fn get(path: &'static str, status: u16, holds: &str) -> Probe {
    let expected = Expected::Answer { status, holds: holds.to_owned() };
    Probe { method: "GET", path, fields: Vec::new(), body: String::new(), trailer: None, expected }
}

fn post(path: &'static str, body: &str, holds: &str) -> Probe {
    Probe { method: "POST", body: body.to_owned(), ..get(path, 200, holds) }
}

fn refused(word: &'static str) -> Probe {
    Probe { expected: Expected::Refused(word), ..get("/", 0, "") }
}

fn logged(words: &'static str) -> Probe {
    Probe { expected: Expected::Logged(words), ..get("/", 0, "") }
}

fn with(mut probe: Probe, field: (&'static str, String)) -> Probe {
    probe.fields.push(field);
    probe
}

fn trailed(probe: Probe, trailer: (&'static str, &'static str)) -> Probe {
    Probe { trailer: Some(trailer), ..probe }
}
