//! A blocking HTTP/1.1 client. It never retries, so every failure counts.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};

/// Timeout of a response on a slow, busy machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Limit of the bytes of a body.
const ANSWER_BYTES_MAX: u64 = 8 << 20;

/// A gateway's response.
pub struct Answer {
    pub status: u16,
    pub body: String,
    pub keeps_open: bool,
}

struct Head {
    status: u16,
    /// None for chunked encoding.
    length: Option<u64>,
    keeps_open: bool,
}

/// A connection to a gateway.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to `url`, which is `http://HOST:PORT`.
    pub fn open(url: &str) -> Result<Self> {
        Self::open_with_timeout(url, ANSWER_TIMEOUT)
    }

    /// The same with a timeout for connecting and for each read.
    pub fn open_with_timeout(url: &str, timeout: Duration) -> Result<Self> {
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        let mut addresses = address.to_socket_addrs().with_context(|| format!("resolving {address}"))?;
        let stream = addresses.find_map(|one| TcpStream::connect_timeout(&one, timeout).ok());
        let stream = stream.with_context(|| format!("{address} accepts no connection"))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// `GET path` for `host`.
    pub fn get(&mut self, host: &str, path: &str) -> Result<Answer> {
        self.get_with(host, path, &[])
    }

    /// The same with more headers.
    pub fn get_with(&mut self, host: &str, path: &str, headers: &[(&str, &str)]) -> Result<Answer> {
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n"))
    }

    /// `POST path` for `host`.
    pub fn post(&mut self, host: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Result<Answer> {
        self.request("POST", host, path, headers, body)
    }

    /// A request with any method and a body.
    pub fn request(&mut self, method: &str, host: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Result<Answer> {
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        self.send(&format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len()))
    }

    /// `GET path` for a response without end; [`Self::read_chunk`] reads its body.
    pub fn subscribe(&mut self, host: &str, path: &str) -> Result<()> {
        let head = self.exchange_heads(&format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n"))?;
        ensure!(head.status == 200 && head.length.is_none(), "{path} answered {} instead of a stream", head.status);
        Ok(())
    }

    /// Appends one chunk to `body`: a hexadecimal length, the bytes and an empty line. False for the last chunk, which is empty.
    pub fn read_chunk(&mut self, body: &mut Vec<u8>) -> Result<bool> {
        let bytes = u64::from_str_radix(self.line()?.trim(), 16).context("reading the length of a chunk")?;
        self.take(bytes, body)?;
        self.line()?;
        Ok(bytes > 0)
    }

    fn get_and_close(mut self, host: &str, path: &str) -> Result<Answer> {
        self.get_with(host, &format!("/{}", path.trim_start_matches('/')), &[("Connection", "close")])
    }

    fn send(&mut self, request: &str) -> Result<Answer> {
        let head = self.exchange_heads(request)?;
        let mut body = Vec::new();
        match head.length {
            Some(bytes) => self.take(bytes, &mut body)?,
            None => while self.read_chunk(&mut body)? {},
        }
        Ok(Answer { status: head.status, body: String::from_utf8_lossy(&body).into_owned(), keeps_open: head.keeps_open })
    }

    fn exchange_heads(&mut self, request: &str) -> Result<Head> {
        self.0.get_mut().write_all(request.as_bytes())?;
        let line = self.line()?;
        let status = line.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
        let status = status.with_context(|| format!("the answer is not HTTP: {line:.80}"))?;
        let mut head = Head { status, length: (status == 204).then_some(0), keeps_open: true };
        loop {
            let line = self.line()?.to_ascii_lowercase();
            match line.split_once(": ") {
                None => return Ok(head),
                Some(("content-length", bytes)) => head.length = Some(bytes.parse()?),
                Some(("connection", "close")) => head.keeps_open = false,
                Some(_) => {}
            }
        }
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.by_ref().take(ANSWER_BYTES_MAX).read_line(&mut line)?;
        match line.strip_suffix("\r\n") {
            Some(line) => Ok(line.to_owned()),
            None => bail!("the answer broke off"),
        }
    }

    fn take(&mut self, bytes: u64, body: &mut Vec<u8>) -> Result<()> {
        if bytes + body.len() as u64 > ANSWER_BYTES_MAX {
            bail!("the answer is longer than {ANSWER_BYTES_MAX} bytes");
        }
        let read = self.0.by_ref().take(bytes).read_to_end(body)?;
        if read as u64 != bytes {
            bail!("the answer broke off");
        }
        Ok(())
    }
}

/// The status of `GET /` on a new connection.
pub fn status(address: &str, host: &str) -> Result<u16> {
    Ok(Connection::open(address)?.get_and_close(host, "/")?.status)
}

/// The status of a complete response, or 0 if the response is cut off or endless. A refused connection and a timeout are errors.
pub fn complete_status(address: &str, host: &str, path: &str) -> Result<u16> {
    match Connection::open(address)?.get_and_close(host, path) {
        Ok(answer) => Ok(answer.status),
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::WouldBlock) => Err(error),
        Err(_) => Ok(0),
    }
}

/// The body of a response with status 200, on a new connection.
pub fn body(address: &str, host: &str, path: &str) -> Result<String> {
    let answer = Connection::open(address)?.get_and_close(host, path)?;
    ensure!(answer.status == 200, "{host}{path} failed with status {}: {:.200}", answer.status, answer.body);
    Ok(answer.body)
}

/// The value of `series`, with its labels, in the metrics at `address`.
pub fn metric(address: &str, series: &str) -> Result<f64> {
    let text = body(address, "localhost", "/metrics")?;
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
    value.with_context(|| format!("no `{series}` in the metrics"))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Responses with `content-length` and chunked ones, on one connection.
    #[test]
    fn reads_consecutive_responses() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let answers = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhelloHTTP/1.1 503 Busy\r\ntransfer-encoding: chunked\r\n\r\n\
                           2\r\nno\r\nA\r\n and 7 too\r\n0\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 9\r\nConnection: close\r\n\r\nhalf";
            stream.write_all(answers.as_bytes()).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            // Closing with unread requests would reset the connection and lose the last response.
            std::io::copy(&mut stream, &mut std::io::sink()).unwrap();
        });
        let mut connection = Connection::open(&url).unwrap();
        for (status, body) in [(200, "hello"), (503, "no and 7 too")] {
            let answer = connection.get("localhost", "/").unwrap();
            assert_eq!((answer.status, answer.body.as_str(), answer.keeps_open), (status, body, true));
        }
        assert_eq!(connection.get("localhost", "/").err().unwrap().to_string(), "the answer broke off");
        drop(connection);
        server.join().unwrap();
    }
}
