//! A small HTTP/1.1 server with `listen`, for tests. The variable `MODE` selects how it serves, or how it fails to.

mod http2;

use std::{
    env, fs,
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread,
    time::{Duration, Instant, SystemTime},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use wstd::{
    io::{AsyncRead as _, AsyncWrite as _},
    iter::AsyncIterator as _,
};

static REQUESTS: AtomicU32 = AtomicU32::new(0);

struct Request {
    head: String,
    body: Vec<u8>,
}

fn main() -> io::Result<()> {
    let address = format!("0.0.0.0:{}", env::var("OWN_PORT").or_else(|_| env::var("PORT")).unwrap_or_default());
    match env::var("MODE").unwrap_or_default().as_str() {
        "exit" => return Ok(()),
        "idle" => {}
        "garbage" => TcpListener::bind(address)?.accept()?.0.write_all(b"SSH-2.0-listener\r\n")?,
        "serial" => return serve_serially(&TcpListener::bind(address)?).or_else(|_| shut_down()),
        "http2" => return wstd::runtime::block_on(http2::serve(&address)).or_else(|_| shut_down()),
        "stubborn" => drop(serve_serially(&TcpListener::bind(address)?)),
        _ => return wstd::runtime::block_on(serve(&address)).or_else(|_| shut_down()),
    }
    thread::sleep(Duration::from_secs(3_600));
    Ok(())
}

fn shut_down() -> io::Result<()> {
    let _ = fs::write("/data/stopped", "stopped");
    if let Some((host, path)) = env::var("FAREWELL").unwrap_or_default().split_once('/') {
        thread::sleep(Duration::from_millis(500));
        let mut link = TcpStream::connect((host, 80))?;
        write!(link, "PUT /{path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 3\r\nConnection: close\r\n\r\nbye")?;
        link.read_exact(&mut [0; 12])?;
    }
    println!("stopped after {} requests", REQUESTS.load(Relaxed));
    Ok(())
}

/// Through the C library, with blocking calls and one connection at a time.
fn serve_serially(listener: &TcpListener) -> io::Result<()> {
    loop {
        let (mut stream, _) = listener.accept()?;
        stream.set_ttl(32)?;
        let (mut received, mut buffer) = (Vec::new(), [0; 8_192]);
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            received.extend(&buffer[..length]);
            let Some(request) = Request::take(&mut received) else { continue };
            thread::sleep(request.delay());
            if let ("drip", parts) = request.action() {
                let _ = drip(&mut stream, parts.parse().unwrap_or(0));
                break;
            }
            if let ("last", end) = request.action() {
                stream.write_all(&request.body)?;
                end.parse().map_or_else(|_| process::abort(), process::exit)
            }
            let _ = stream.write_all(&respond(&request, &stream.peer_addr()?.ip().to_string()));
        }
    }
}

/// A response of HTTP/1.0 that gets one byte in each tenth of a second.
fn drip(stream: &mut TcpStream, parts: u32) -> io::Result<()> {
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n")?;
    (0..parts).try_for_each(|_| {
        thread::sleep(Duration::from_millis(100));
        stream.write_all(b".")
    })
}

async fn serve(address: &str) -> io::Result<()> {
    let listener = wstd::net::TcpListener::bind(address).await?;
    while let Some(stream) = listener.incoming().next().await {
        wstd::runtime::spawn(serve_connection(stream?)).detach();
    }
    Ok(())
}

async fn serve_connection(mut stream: wstd::net::TcpStream) -> io::Result<()> {
    let (mut received, mut buffer) = (Vec::new(), vec![0; 4_096]);
    while let length @ 1.. = stream.read(&mut buffer).await? {
        received.extend(&buffer[..length]);
        let Some(request) = Request::take(&mut received) else { continue };
        if let Some(key) = request.header("sec-websocket-key") {
            let hash = sha1_smol::Sha1::from(format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11")).digest().bytes();
            let head = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept";
            stream.write_all(format!("{head}: {}\r\n\r\n", BASE64_STANDARD.encode(hash)).as_bytes()).await?;
            while let length @ 1.. = stream.read(&mut buffer).await? {
                match request.action() {
                    ("sink", _) if buffer[length - 1] != b'!' => compute(Duration::from_millis(5)),
                    ("answer", _) => stream.write_all(b"\x81\x05heard").await?,
                    _ => stream.write_all(&buffer[..length]).await?,
                }
            }
            break;
        }
        if !request.delay().is_zero() {
            println!("sleeping");
            wstd::task::sleep(request.delay().into()).await;
        }
        stream.write_all(&respond(&request, "")).await?;
    }
    Ok(())
}

fn respond(request: &Request, peer: &str) -> Vec<u8> {
    let count = REQUESTS.fetch_add(1, Relaxed) + 1;
    let (action, argument) = request.action();
    let body = match action {
        "head" => Ok(request.head.clone().into()),
        "echo" => Ok(request.body.clone()),
        "peer" => Ok(peer.into()),
        "log" => writeln!(io::stdout(), "{argument}").map(|()| Vec::new()),
        "write" => fs::write(format!("/data/{argument}"), &request.body).map(|()| Vec::new()),
        "read" => fs::read(format!("/data/{argument}")),
        "time" => fs::metadata(format!("/{argument}")).and_then(|file| file.modified()).map(|time| millis(time).into()),
        "call" => send(argument, request).and_then(read_response),
        "send" => send(argument, request).map(|_| Vec::new()),
        "crash" => process::abort(),
        "spin" => loop {
            std::hint::spin_loop();
        },
        "fail" => Err(io::Error::other("as requested")),
        _ if env::var("MODE").is_ok_and(|mode| mode == "broken") => Err(io::Error::other("broken")),
        _ => Ok(format!("{}{count}", env::var("GREETING").unwrap_or_default()).into()),
    };
    let (status, body) = body.map_or_else(|error| (500, error.to_string().into()), |body| (200, body));
    [format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n", body.len()).into(), body].concat()
}

fn compute(duration: Duration) {
    let begin = Instant::now();
    while begin.elapsed() < duration {}
}

fn millis(time: SystemTime) -> String {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis().to_string()
}

/// Passes the method and the body of `request` to `HOST:PORT/PATH` over a socket.
fn send(target: &str, request: &Request) -> io::Result<TcpStream> {
    let (address, path) = target.split_once('/').unwrap_or((target, ""));
    let method = request.head.split(' ').next().unwrap_or_default();
    let mut stream = TcpStream::connect(address)?;
    write!(
        stream,
        "{method} /{path} HTTP/1.1\r\nHost: other.example\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        request.body.len()
    )?;
    stream.write_all(&request.body).map(|()| stream)
}

fn read_response(mut stream: TcpStream) -> io::Result<Vec<u8>> {
    let mut response = Vec::new();
    stream.read_to_end(&mut response).map(|_| response)
}

impl Request {
    /// The first request in `received`, once it is complete.
    fn take(received: &mut Vec<u8>) -> Option<Self> {
        let head_bytes = received.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
        let mut request = Self { head: String::from_utf8_lossy(&received[..head_bytes]).into(), body: Vec::new() };
        let end = head_bytes + request.header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        request.body = received.get(head_bytes..end)?.to_vec();
        received.drain(..end);
        Some(request)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().filter_map(|line| line.split_once(": ")).find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The first element of the path, and the rest.
    fn action(&self) -> (&str, &str) {
        let path = self.head.split(' ').nth(1).unwrap_or_default().trim_start_matches('/');
        path.split_once('/').unwrap_or((path, ""))
    }

    fn delay(&self) -> Duration {
        let (action, millis) = self.action();
        Duration::from_millis(millis.parse().ok().filter(|_| action == "sleep").unwrap_or(0))
    }
}
