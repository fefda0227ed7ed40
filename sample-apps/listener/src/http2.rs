//! Enough of HTTP/2 to echo a body or to refuse it, with one stream at a time on each connection.

use std::{io, sync::atomic::Ordering::Relaxed};

use wstd::{
    io::{AsyncRead as _, AsyncWrite as _},
    iter::AsyncIterator as _,
    net::{TcpListener, TcpStream},
};

use crate::REQUESTS;

const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ONE_STREAM: [u8; 6] = [0, 3, 0, 0, 0, 1];
const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];
const CANCEL: [u8; 4] = [0, 0, 0, 8];
const STATUS_200: [u8; 1] = [0x88];

pub async fn serve(address: &str) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    while let Some(stream) = listener.incoming().next().await {
        wstd::runtime::spawn(serve_connection(stream?)).detach();
    }
    Ok(())
}

async fn serve_connection(mut connection: TcpStream) -> io::Result<()> {
    connection.write_all(&frame(SETTINGS, 0, 0, &ONE_STREAM)).await?;
    read(&mut connection, PREFACE_BYTES).await?;
    let mut body = Vec::new();
    loop {
        let head = read(&mut connection, HEAD_BYTES).await?;
        let payload = read(&mut connection, u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize).await?;
        let (kind, flags, stream) = (head[3], head[4], u32::from_be_bytes([head[5], head[6], head[7], head[8]]));
        if kind == DATA {
            body.extend(payload);
        }
        if kind <= HEADERS && flags & END_STREAM != 0 {
            connection.write_all(&respond(stream, &std::mem::take(&mut body))).await?;
        }
    }
}

/// The bodies `goaway` and `refuse` are refused every other time, and `never` always. The response to `hold` has no end.
fn respond(stream: u32, body: &[u8]) -> Vec<u8> {
    let is_refused = || REQUESTS.fetch_add(1, Relaxed).is_multiple_of(2);
    let head = frame(HEADERS, END_HEADERS, stream, &STATUS_200);
    match body {
        b"goaway" if is_refused() => frame(GOAWAY, 0, 0, &[stream.saturating_sub(2).to_be_bytes(), [0; 4]].concat()),
        b"cancel" => frame(RST_STREAM, 0, stream, &CANCEL),
        b"cancel late" => [head, frame(RST_STREAM, 0, stream, &CANCEL)].concat(),
        _ if body == b"never" || body == b"refuse" && is_refused() => frame(RST_STREAM, 0, stream, &REFUSED_STREAM),
        _ => [head, frame(DATA, if body == b"hold" { 0 } else { END_STREAM }, stream, body)].concat(),
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

async fn read(connection: &mut TcpStream, bytes: usize) -> io::Result<Vec<u8>> {
    let (mut buffer, mut filled) = (vec![0; bytes], 0);
    while filled < bytes {
        match connection.read(&mut buffer[filled..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => filled += length,
        }
    }
    Ok(buffer)
}
