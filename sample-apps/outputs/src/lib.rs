//! Changes a file in `/data`, and then sends the word `output` through one channel: `/CHANNEL/PORT`. The port is on this machine.

use std::{io::Write as _, net::TcpStream};

use wasip3::{
    clocks::monotonic_clock::wait_for,
    http::{
        client,
        types::{ErrorCode, Fields, Request, Response, Scheme},
    },
    sockets::types::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket},
    wit_bindgen::{StreamWriter, spawn_local},
    wit_future, wit_stream,
};

mod bindings {
    wit_bindgen::generate!({ world: "outputs", generate_all });
}

const WORD: &[u8] = b"output";

/// Nanoseconds between a head and its body, so that the head leaves before the file changes.
const PAUSE: u64 = 20_000_000;

struct Outputs;

impl wasip3::exports::http::handler::Guest for Outputs {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let path = request.get_path_with_query().unwrap_or_default();
        let (channel, port) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let port = port.parse().unwrap_or_default();
        let (body, contents) = wit_stream::new();
        match channel {
            "response" => change_file(),
            "response-body" => drop(spawn_local(change_file_and_write(body))),
            "endless" => drop(spawn_local(write_forever(body))),
            "request" => send_request(port, "/output", false).await?,
            "request-body" => send_request(port, "/", true).await?,
            "tcp-02" => {
                let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
                change_file();
                stream.write_all(WORD).expect("the connection is open");
            }
            "tcp-03" => send_with_wasi_03(port).await,
            "store" => {
                let store = bindings::fermyon::spin::key_value::Store::open("default").expect("the store is linked");
                change_file();
                store.set("output", WORD).expect("the store is available");
            }
            _ => {}
        }
        let (trailers, no_trailers) = wit_future::new(|| Ok(None));
        drop(trailers);
        Ok(Response::new(Fields::new(), Some(contents), no_trailers).0)
    }
}

fn change_file() {
    std::fs::write("/data/file", WORD).expect("a Volume is mounted");
}

async fn change_file_and_write(mut body: StreamWriter<u8>) {
    wait_for(PAUSE).await;
    change_file();
    body.write_all(WORD.to_vec()).await;
}

async fn write_forever(mut body: StreamWriter<u8>) {
    while body.write_all(WORD.to_vec()).await.is_empty() {
        wait_for(PAUSE).await;
    }
}

async fn send_request(port: u16, path: &str, has_body: bool) -> Result<(), ErrorCode> {
    let (trailers, no_trailers) = wit_future::new(|| Ok(None));
    drop(trailers);
    let contents = has_body.then(|| {
        let (body, contents) = wit_stream::new();
        spawn_local(change_file_and_write(body));
        contents
    });
    if !has_body {
        change_file();
    }
    let (request, _) = Request::new(Fields::new(), contents, no_trailers, None);
    let authority = format!("127.0.0.1:{port}");
    let set = [
        request.set_method(&wasip3::http::types::Method::Post),
        request.set_scheme(Some(&Scheme::Http)),
        request.set_authority(Some(&authority)),
        request.set_path_with_query(Some(path)),
    ];
    assert!(!set.contains(&Err(())), "the target is valid");
    client::send(request).await.map(drop)
}

async fn send_with_wasi_03(port: u16) {
    let socket = TcpSocket::create(IpAddressFamily::Ipv4).expect("TCP is allowed");
    socket.connect(IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: (127, 0, 0, 1) })).await.expect("the port is open");
    let (mut writer, sent) = wit_stream::new();
    let sending = socket.send(sent);
    change_file();
    for part in WORD.chunks(4) {
        writer.write_all(part.to_vec()).await;
    }
    drop(writer);
    sending.await.expect("the connection is open");
}

wasip3::http::service::export!(Outputs);
