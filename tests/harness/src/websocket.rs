//! A minimal blocking WebSocket client, and rooms of them that chat through sample-apps/chat. Must never reconnect, so that every
//! lost connection counts.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

/// A message that takes longer is lost. It is above every wait of a gateway for an instance.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Between two messages of one member of a room.
const THINK_TIME: Duration = Duration::from_secs(1);

/// Small, because there are thousands of sockets.
const BUFFER_BYTES: usize = 512;

/// The example of RFC 6455, section 1.3, and the answer to it.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
pub const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
const TEXT: u8 = 1;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

pub struct Socket(BufReader<TcpStream>);

/// What the members of rooms have seen.
#[derive(Debug, Default)]
pub struct Chat {
    pub sent: u64,
    /// Each message counts once for each member of its room.
    pub delivered: u64,
    pub lost: u64,
    /// Why each of the closed sockets ended.
    pub disconnects: Vec<String>,
}

impl Socket {
    /// Opens `path` of `host` through `gateway`, which is `HOST:PORT` with or without `http://`.
    pub fn open(gateway: &str, host: &str, path: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(gateway.trim_start_matches("http://")).with_context(|| format!("connecting to {gateway}"))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        let upgrade = format!("Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}");
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{upgrade}\r\n\r\n").as_bytes())?;
        let (mut reader, mut head) = (BufReader::with_capacity(BUFFER_BYTES, stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(reader.read_line(&mut head).context("waiting for the handshake")? > 0, "the handshake broke off");
        }
        ensure!(head.starts_with("HTTP/1.1 101") && head.contains(ACCEPT), "{path} opens no WebSocket: {}", head.replace("\r\n", " "));
        Ok(Self(reader))
    }

    /// Sends a text of up to 125 bytes.
    pub fn send(&mut self, text: &str) -> io::Result<()> {
        self.write_frame(TEXT, text.as_bytes())
    }

    /// Reads messages until one contains `part`, and answers pings meanwhile.
    pub fn wait_for(&mut self, part: &str) -> io::Result<()> {
        loop {
            match self.read_frame()? {
                (PING, payload) => self.write_frame(PONG, &payload)?,
                (CLOSE, payload) => {
                    let code = payload.first_chunk().map_or(1005, |code| u16::from_be_bytes(*code));
                    return Err(io::Error::other(format!("closed with {code}")));
                }
                (_, payload) if String::from_utf8_lossy(&payload).contains(part) => return Ok(()),
                _ => {}
            }
        }
    }

    fn write_frame(&mut self, opcode: u8, payload: &[u8]) -> io::Result<()> {
        assert!(payload.len() <= 125, "the length fits into the second byte");
        let mut frame = [[0x80 | opcode, 0x80 | payload.len() as u8].as_slice(), &MASK].concat();
        frame.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        self.0.get_mut().write_all(&frame)
    }

    fn read_frame(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let [first, short] = self.read_pair()?;
        let length = match short {
            0..126 => short.into(),
            126 => u16::from_be_bytes(self.read_pair()?),
            _ => return Err(io::Error::other("a frame is masked or longer than 64 KiB")),
        };
        let mut payload = vec![0; length.into()];
        self.0.read_exact(&mut payload)?;
        Ok((first & 0x0f, payload))
    }

    fn read_pair(&mut self) -> io::Result<[u8; 2]> {
        let mut pair = [0; 2];
        self.0.read_exact(&mut pair).map(|()| pair)
    }
}

/// Opens `count` rooms, each with `members` that are spread over `gateways`.
pub fn open_rooms(gateways: &[String], host: &str, count: usize, members: usize) -> Result<Vec<Vec<Socket>>> {
    let open = |room: usize, member: usize| {
        Socket::open(&gateways[(room + member) % gateways.len()], host, &format!("/ws?room=room-{room}&name=user-{member}"))
    };
    (0..count).map(|room| (0..members).map(|member| open(room, member)).collect()).collect()
}

/// Lets each member of `rooms` send a message a second while `work` runs on this thread. Closed sockets leave their room.
pub fn chat_during<T>(rooms: &mut [Vec<Socket>], work: impl FnOnce() -> T) -> (Chat, T) {
    let (stop, count) = (&AtomicBool::new(false), rooms.len() as u32);
    thread::scope(|scope| {
        let start = |(number, room)| scope.spawn(move || talk(room, THINK_TIME * number / count, stop));
        let talking: Vec<_> = (0..).zip(rooms).map(start).collect();
        let done = work();
        stop.store(true, Relaxed);
        let mut sum = Chat::default();
        for chat in talking.into_iter().map(|room| room.join().expect("a room does not panic")) {
            (sum.sent, sum.delivered, sum.lost) = (sum.sent + chat.sent, sum.delivered + chat.delivered, sum.lost + chat.lost);
            sum.disconnects.extend(chat.disconnects);
        }
        (sum, done)
    })
}

/// The members speak in turn, and all must hear each message before the next. The last one is sent after `stop`.
fn talk(room: &mut Vec<Socket>, delay: Duration, stop: &AtomicBool) -> Chat {
    let (mut chat, gap) = (Chat::default(), THINK_TIME / room.len().max(1) as u32);
    let mut due = Instant::now() + delay;
    let mut is_last = false;
    while !is_last && !room.is_empty() {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        (is_last, due) = (stop.load(Relaxed), Instant::now().max(due) + gap);
        let (text, speaker) = (format!("message {} ends", chat.sent), chat.sent as usize % room.len());
        chat.sent += 1;
        if let Err(error) = room[speaker].send(&text) {
            chat.disconnects.push(error.to_string());
            room.remove(speaker);
            continue;
        }
        hear(room, &text, &mut chat);
    }
    chat
}

/// A message that one member has waited for in vain is not waited for again by each of the others.
fn hear(room: &mut Vec<Socket>, text: &str, chat: &mut Chat) {
    let mut timeout = TIMEOUT;
    room.retain_mut(|socket| {
        let heard = socket.0.get_ref().set_read_timeout(Some(timeout)).and_then(|()| socket.wait_for(text));
        let Err(error) = heard else {
            chat.delivered += 1;
            return true;
        };
        let is_open = error.kind() == ErrorKind::WouldBlock;
        chat.lost += 1;
        chat.disconnects.extend((!is_open).then(|| error.to_string()));
        timeout = THINK_TIME;
        is_open
    });
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The frames are the examples of RFC 6455, section 5.7.
    #[test]
    fn answers_pings_and_reports_the_close_code() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            write!(stream, "HTTP/1.1 101 Switching Protocols\r\nsec-websocket-accept: {ACCEPT}\r\n\r\n").unwrap();
            stream.write_all(b"\x89\x05Hello\x81\x02no\x81\x7e\x00\x03yes\x88\x02\x03\xf4").unwrap();
            let mut received = Vec::new();
            stream.read_to_end(&mut received).map(|_| received).unwrap()
        });
        let mut socket = Socket::open(&address, "localhost", "/ws").unwrap();
        socket.wait_for("yes").unwrap();
        assert_eq!(socket.wait_for("more").unwrap_err().to_string(), "closed with 1012");
        drop(socket);
        assert!(server.join().unwrap().ends_with(b"\x8a\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58"));
    }
}
