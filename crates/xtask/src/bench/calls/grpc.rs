//! As much of gRPC over HTTP/2 (RFC 9113) as one small call at a time needs. Must never retry, so that every failure counts.

use std::{
    io::{BufReader, Read, Write},
    net::TcpStream,
    time::Duration,
};

use anyhow::{Result, bail, ensure};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The index of the newest entry in the dynamic table of HPACK (RFC 7541).
const NEWEST_INDEX: u8 = 62;

/// Granted once: enough for millions of answers.
const WINDOW_BYTES: u32 = 1 << 30;

/// Of a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection for calls of one method.
pub struct Channel {
    stream: BufReader<TcpStream>,
    next_id: u32,
    /// The headers as text, for the first call.
    literal: Vec<u8>,
    /// References to them, for later calls.
    indexed: Vec<u8>,
}

impl Channel {
    pub fn open(address: &str, method: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.set_nodelay(true)?;
        let window = frame(WINDOW_UPDATE, 0, 0, &WINDOW_BYTES.to_be_bytes());
        stream.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[]), window].concat())?;
        let headers =
            [(":method", "POST"), (":scheme", "http"), (":path", method), (":authority", address), ("content-type", "application/grpc")];
        let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
        let literal = headers.iter().flat_map(|(name, value)| [vec![0x40], text(name), text(value)].concat()).collect();
        let indexed = (0..headers.len() as u8).rev().map(|age| 0x80 | (NEWEST_INDEX + age)).collect();
        Ok(Self { stream: BufReader::new(stream), next_id: 1, literal, indexed })
    }

    /// Returns the message of the response. A call that fails has none, so its status needs no decoding.
    pub fn call(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        let id = self.next_id;
        self.next_id += 2;
        let headers = frame(HEADERS, END_HEADERS, id, if id == 1 { &self.literal } else { &self.indexed });
        let data = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat();
        self.stream.get_mut().write_all(&[headers, frame(DATA, END_STREAM, id, &data)].concat())?;
        let mut answer = Vec::new();
        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head)?;
            let [high, middle, low, kind, flags, stream @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.stream.read_exact(&mut payload)?;
            match kind {
                DATA => answer.extend(payload),
                HEADERS if flags & END_STREAM != 0 => break,
                SETTINGS if flags & ACK == 0 => self.stream.get_mut().write_all(&frame(SETTINGS, ACK, 0, &[]))?,
                PING if flags & ACK == 0 => self.stream.get_mut().write_all(&frame(PING, ACK, 0, &payload))?,
                // A server may reset a stream that it has answered.
                RST_STREAM if u32::from_be_bytes(stream) == id => bail!("the server reset the call"),
                GOAWAY => bail!("the server closed the connection: {}", String::from_utf8_lossy(payload.get(8..).unwrap_or_default())),
                _ => {}
            }
        }
        ensure!(answer.len() > PREFIX_BYTES, "the server refused the call");
        Ok(answer.split_off(PREFIX_BYTES))
    }
}

/// The field `number`, below 16, of a Protocol Buffers message.
pub fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let (mut encoded, mut length) = (vec![(number << 3) | 2], bytes.len());
    while length >= 0x80 {
        encoded.push(length as u8 | 0x80);
        length >>= 7;
    }
    encoded.push(length as u8);
    [&encoded, bytes].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
