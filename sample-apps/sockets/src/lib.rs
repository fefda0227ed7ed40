//! Uses sockets of both WASI versions in the ways that a host allows and denies: `/ACTION/HOST:PORT`. Responds with the outcome.

use std::{
    io::{self, Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
};

use wasip3::{
    http::types::{ErrorCode, Fields, Request, Response},
    sockets::{
        ip_name_lookup::resolve_addresses,
        types::{self, IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket},
    },
    wit_bindgen::spawn_local,
    wit_future, wit_stream,
};

/// More sockets than any host allows.
const FLOOD: usize = 10_000;

struct Sockets;

impl wasip3::exports::http::handler::Guest for Sockets {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let path = request.get_path_with_query().unwrap_or_default();
        let (action, target) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let outcome = match action.strip_prefix("p3-") {
            Some(action) => with_wasi_03(action, target).await,
            None => with_std(action, target).map_err(|error| format!("{:?}", error.kind())),
        };
        let text = outcome.unwrap_or_else(|error| format!("error: {error}"));
        let (mut body, contents) = wit_stream::new();
        let (trailers, no_trailers) = wit_future::new(|| Ok(None));
        drop(trailers);
        let (response, _) = Response::new(Fields::new(), Some(contents), no_trailers);
        spawn_local(async move { drop(body.write_all(text.into_bytes()).await) });
        Ok(response)
    }
}

fn message(action: &str) -> &'static [u8] {
    if action == "get" { b"GET /path HTTP/1.1\r\nHost: other.example\r\nConnection: close\r\n\r\n" } else { b"ping" }
}

fn with_std(action: &str, target: &str) -> io::Result<String> {
    match action {
        "ping" | "get" => {
            let mut stream = TcpStream::connect(target)?;
            stream.write_all(message(action))?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            Ok(answer)
        }
        "listen" => TcpListener::bind(target).map(|_| "listening".to_owned()),
        "udp" => UdpSocket::bind(target).map(|_| "bound".to_owned()),
        "flood" => Ok(format!("{} open", (0..FLOOD).map_while(|_| TcpStream::connect(target).ok()).collect::<Vec<_>>().len())),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

async fn with_wasi_03(action: &str, target: &str) -> Result<String, String> {
    let failed = |error: types::ErrorCode| format!("{error:?}");
    match action {
        "ping" | "get" => {
            let socket = connect(target).await?;
            let (mut writer, sent) = wit_stream::new();
            let sending = socket.send(sent);
            let (received, receiving) = socket.receive();
            drop(socket);
            writer.write_all(message(action).to_vec()).await;
            drop(writer);
            let answer = received.collect().await;
            sending.await.and(receiving.await).map_err(failed)?;
            Ok(String::from_utf8_lossy(&answer).into_owned())
        }
        "listen" => {
            TcpSocket::create(IpAddressFamily::Ipv4).and_then(|socket| socket.listen()).map(|_| "listening".to_owned()).map_err(failed)
        }
        "udp" => types::UdpSocket::create(IpAddressFamily::Ipv4).map(|_| "created".to_owned()).map_err(failed),
        // Keeps only the streams, which keep their connections open.
        "flood" => {
            let mut streams = Vec::new();
            while streams.len() < FLOOD
                && let Ok(socket) = connect(target).await
            {
                streams.push(socket.receive().0);
            }
            Ok(format!("{} open", streams.len()))
        }
        _ => Err("unknown action".to_owned()),
    }
}

async fn connect(target: &str) -> Result<TcpSocket, String> {
    let (host, port) = target.rsplit_once(':').ok_or("no port")?;
    let port = port.parse().map_err(|_| "no port")?;
    let addresses = resolve_addresses(host.to_owned()).await.map_err(|error| format!("{error:?}"))?;
    let address = addresses.into_iter().find_map(|address| if let IpAddress::Ipv4(address) = address { Some(address) } else { None });
    let address = IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: address.ok_or("no IPv4 address")? });
    let socket = TcpSocket::create(IpAddressFamily::Ipv4).map_err(|error| format!("{error:?}"))?;
    socket.connect(address).await.map_err(|error| format!("{error:?}"))?;
    Ok(socket)
}

wasip3::http::service::export!(Sockets);
