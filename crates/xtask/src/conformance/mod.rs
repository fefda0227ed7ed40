//! `cargo xtask conformance DIR`: deploys unmodified components of other projects on a real node and runs their authors' checks. Owns running them
//! and reporting; `programs.rs` has the checks. Must never build a component: docs/reference/tested-programs.md describes that.

mod programs;

use std::{
    io::{BufRead, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use harness::wait::wait_for;

use crate::{
    bench::server::{Bench, Server},
    process,
};
use programs::{Expected, Probe, probes};

/// Addresses that the programs of `wasi:cli/run` call to see the call fail: no server listens there. Only these programs get egress rules for them,
/// because a rule for an address resolves all names of its port.
const UNREACHABLE: [&str; 3] = ["203.0.113.12:80", "some.invalid.dnsname:3000", "localhost:3000"];

/// Runs every `.wasm` of a directory and prints one line for each.
///
/// # Errors
/// The binary does not build, the node does not start, or a program fails its checks.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let [directory] = arguments else {
        anyhow::bail!(
            "usage: cargo xtask conformance DIR\n  DIR holds components of others; see docs/reference/tested-programs.md\n  SHOAL_BINARY names a binary to use instead of building one"
        )
    };
    let shoal = match std::env::var_os("SHOAL_BINARY") {
        Some(path) => PathBuf::from(path),
        None => process::build_debug(root, "shoal")?,
    };
    let bench = Bench { guests: PathBuf::from(directory).canonicalize()?, shoal };
    let server = bench.start()?;
    let external = start_external_server()?;
    let mut stems: Vec<String> = std::fs::read_dir(&bench.guests)?.flatten().filter_map(|entry| stem(&entry.path())).collect();
    stems.sort();
    ensure!(!stems.is_empty(), "{directory} holds no .wasm file");
    let mut failed = 0;
    for stem in &stems {
        let result = check(&bench, &server, &external, stem);
        let verdict = result.as_ref().map_or_else(|error| format!("{error:#}").replace('\n', " "), |()| "passes".to_owned());
        println!("| {stem} | {verdict} |");
        failed += usize::from(result.is_err());
    }
    ensure!(failed == 0, "{failed} of {} programs do not do what they should", stems.len());
    Ok(())
}

fn stem(path: &Path) -> Option<String> {
    let is_component = path.extension().is_some_and(|extension| extension == "wasm");
    Some(path.file_stem().filter(|_| is_component)?.to_string_lossy().into_owned())
}

fn check(bench: &Bench, server: &Server, external: &str, stem: &str) -> Result<()> {
    let name = stem.replace('_', "-").to_ascii_lowercase();
    let applied = apply(bench, server, &name, stem, external);
    // A port is not part of a route, but the program sees it.
    let called_host = if host(stem, &name) == "127.0.0.1" { external.to_owned() } else { host(stem, &name) };
    for probe in probes(stem, external) {
        match (&probe.expected, &applied) {
            (Expected::Refused(word), Err(error)) => {
                ensure!(format!("{error:#}").contains(word), "refused, but not with {word}: {error:#}")
            }
            (Expected::Refused(word), Ok(())) => anyhow::bail!("it was deployed, and should be refused with {word}"),
            (_, Err(error)) => anyhow::bail!("{error:#}"),
            (Expected::Answer { status, holds }, Ok(())) => {
                let (found, response) = send_probe(&server.http, &called_host, &probe)?;
                ensure!(found == *status && response.contains(holds), "{} {} gave {found}: {response:.600}", probe.method, probe.path);
            }
            (Expected::Logged(words), Ok(())) => {
                let logs = || process::output(bench.command(server).args(["logs", &name])).ok().filter(|logs| logs.contains(words));
                wait_for(&format!("`{words}` in the log"), logs)?;
            }
        }
    }
    Ok(())
}

/// Deploys the program with the environment and arguments of its authors' tests. Its limits are the defaults.
fn apply(bench: &Bench, server: &Server, name: &str, stem: &str, external: &str) -> Result<()> {
    let source = bench.guests.join(format!("{stem}.wasm"));
    let unreachable = UNREACHABLE.into_iter().filter(|_| stem.contains("_http_outbound_"));
    let allowed: Vec<_> = std::iter::once(external).chain(unreachable).map(|address| format!("http://{address}")).collect();
    let arguments = stem.strip_prefix("p2_cli_http_headers_").into_iter().collect::<Vec<_>>();
    let text = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: {}}}]\n      env: {{GREETING: hello, HTTP_SERVER: \"{external}\"}}\n      args: {arguments:?}\n      \
         config: {{hello: world}}\n      egress: {{allow: {allowed:?}}}\n",
        source.display(),
        host(stem, name)
    );
    let path = server.directory.path().join(format!("{name}.yaml"));
    if stem == "p2_cli_serve_keyvalue" {
        return apply_with_store(bench, server, &path, &text);
    }
    std::fs::write(&path, text)?;
    process::output(bench.command(server).arg("apply").arg("-f").arg(path)).map(drop)
}

/// Deploys the app `text` with a link to a bucket that has the key of its authors' test.
fn apply_with_store(bench: &Bench, server: &Server, path: &std::path::Path, text: &str) -> Result<()> {
    let link = "      links: {store: {default: {to: data, bucket: data}}}";
    let store = "{apiVersion: shoal.dev/v1, kind: Store, metadata: {name: data}, spec: {buckets: {data: {}}}}";
    std::fs::write(path, format!("{text}{link}\n---\n{store}\n"))?;
    process::output(bench.command(server).arg("apply").arg("-f").arg(path))?;
    process::output(bench.command(server).args(["store", "set", "data/data", "hello", "world"])).map(drop)
}

/// The host of a program's route.
fn host(stem: &str, name: &str) -> String {
    match stem {
        // The program requires this name.
        "p2_cli_serve_authority_and_scheme" => "localhost".to_owned(),
        // The program calls the host of its own request, which must be an allowed server.
        "p2_api_proxy_forward_request" => "127.0.0.1".to_owned(),
        _ => format!("{name}.localhost"),
    }
}

/// Sends one request; returns the status and the complete response.
fn send_probe(address: &str, host: &str, probe: &Probe) -> Result<(u16, String)> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let fields: String = probe.fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let Probe { method, path, body, .. } = probe;
    let body = match probe.trailer {
        Some((name, value)) => format!(
            "Transfer-Encoding: chunked\r\nTE: trailers\r\nTrailer: {name}\r\n\r\n{:x}\r\n{body}\r\n0\r\n{name}: {value}\r\n\r\n",
            body.len()
        ),
        None if body.is_empty() => "\r\n".to_owned(),
        None => format!("Content-Length: {}\r\n\r\n{body}", body.len()),
    };
    let request = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{fields}{body}");
    let mut sender = stream.try_clone()?;
    // Some programs respond while they read.
    let writing = std::thread::spawn(move || sender.write_all(request.as_bytes()));
    let mut reader = BufReader::new(stream);
    let head = Head::read(&mut reader)?;
    let mut read = Vec::new();
    let trailers = head.read_body(&mut reader, |piece| {
        read.extend_from_slice(piece);
        Ok(())
    })?;
    // A program may respond without reading the request.
    drop(writing.join());
    let status = head.text.get(9..12).and_then(|status| status.parse().ok()).context("no status line")?;
    Ok((status, format!("{}\n{}\n{trailers}", head.text, String::from_utf8_lossy(&read))))
}

/// Head of a message.
struct Head {
    text: String,
    length: u64,
    is_chunked: bool,
}

impl Head {
    fn read(reader: &mut impl BufRead) -> Result<Self> {
        let text = lines(reader)?;
        let lower = text.to_ascii_lowercase();
        let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")).and_then(|length| length.parse().ok());
        Ok(Self { text, length: length.unwrap_or(0), is_chunked: lower.lines().any(|line| line == "transfer-encoding: chunked") })
    }

    /// Passes the chunks of the body to `each` as they arrive, and returns the trailers.
    fn read_body(&self, reader: &mut impl BufRead, mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<String> {
        if !self.is_chunked {
            let mut body = vec![0; usize::try_from(self.length)?];
            reader.read_exact(&mut body)?;
            each(&body)?;
            return Ok(String::new());
        }
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            let size = usize::from_str_radix(line.trim(), 16).context("the body broke off")?;
            if size == 0 {
                return lines(reader);
            }
            let mut chunk = vec![0; size + 2];
            reader.read_exact(&mut chunk)?;
            chunk.truncate(size);
            each(&chunk)?;
        }
    }
}

/// Reads lines up to an empty one.
fn lines(reader: &mut impl BufRead) -> Result<String> {
    let mut text = String::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        if line.trim_end().is_empty() {
            return Ok(text);
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
}

/// Starts a server outside the node that programs may call, for the lifetime of this process; returns its address.
fn start_external_server() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || drop(echo(stream)));
        }
    });
    Ok(address)
}

/// Echoes a request with a body as it arrives. Others get an empty response, and `/a` a short text.
fn echo(mut stream: TcpStream) -> Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let head = Head::read(&mut reader)?;
    let mut words = head.text.split(' ');
    let (method, target) = (words.next().context("a method")?, words.next().context("a target")?);
    // The same headers as the test server of wasmtime.
    write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\nx-wasmtime-test-method: {method}\r\nx-wasmtime-test-uri: {target}\r\n")?;
    if !head.is_chunked && head.length == 0 {
        let words = if target == "/a" { "from afar" } else { "" };
        return Ok(write!(stream, "content-length: {}\r\n\r\n{words}", words.len())?);
    }
    stream.write_all(b"transfer-encoding: chunked\r\n\r\n")?;
    head.read_body(&mut reader, |piece| {
        write!(stream, "{:x}\r\n", piece.len())?;
        stream.write_all(piece)?;
        Ok(stream.write_all(b"\r\n")?)
    })?;
    Ok(stream.write_all(b"0\r\n\r\n")?)
}
