//! Size limits.

use crate::support::{Bench, BenchOptions, get, one_endpoint, table, with_deadline};

#[tokio::test]
async fn refuses_a_large_content_length_with_413() {
    let bench = Bench::start();
    let mut raw = bench.connect().await;
    raw.send("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 1073741824\r\n\r\nbeginning").await;
    let reply = raw.reply().await;
    assert_eq!(reply.status_and_code(), "413 E0506");
    assert_eq!(reply.header("connection"), Some("close"));
    assert_eq!(bench.calls(), 0);
    let mut polite = bench.connect().await;
    polite.send("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 1073741824\r\nExpect: 100-continue\r\n\r\n").await;
    let reply = polite.reply().await;
    assert_eq!(reply.status_and_code(), "413 E0506");
    bench.log.wait_for(&format!("POST hello.localhost /read hello/web.- 413 in=0 out={} E0506", reply.body.len())).await;
}

#[tokio::test]
async fn a_client_still_sending_receives_413() {
    let bench = Bench::start();
    let mut raw = bench.connect().await;
    raw.send("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 3000000\r\n\r\n").await;
    raw.try_send(vec![b'x'; 3_000_000]).await;
    assert_eq!(raw.reply().await.status_and_code(), "413 E0506");
}

#[tokio::test]
async fn drains_an_unread_request_body() {
    const LARGE: usize = 5 * 1024 * 1024;
    let bench =
        Bench::with(BenchOptions { table: table(&one_endpoint(1), |rule| rule.max_body_bytes = LARGE as u64), ..BenchOptions::default() });
    let mut raw = bench.connect().await;
    for length in [5, LARGE, 5] {
        raw.send(format!("POST / HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: {length}\r\n\r\n")).await;
        // The component responds before the first byte of the body is sent, and the connection stays open after the
        // last.
        assert_eq!(raw.reply().await.body, "hello\n", "{length} bytes");
        raw.send(vec![b'x'; length]).await;
    }
    raw.send(get("/who")).await;
    assert_eq!(raw.reply().await.body, "hello/web.1 r1");
}

#[tokio::test]
async fn limits_an_endless_request_body() {
    let bench = Bench::start();
    for path in ["/read", "/echo"] {
        let mut raw = bench.connect().await;
        raw.send(format!("POST {path} HTTP/1.1\r\nHost: hello.localhost\r\nTransfer-Encoding: chunked\r\n\r\n")).await;
        let chunk = format!("10000\r\n{}\r\n", "x".repeat(0x1_0000));
        let (mut reader, mut writer) = raw.stream.split();
        let endless = async { while tokio::io::AsyncWriteExt::write_all(&mut writer, chunk.as_bytes()).await.is_ok() {} };
        let answer = async {
            let mut answer = Vec::new();
            let _ = tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut answer).await;
            answer
        };
        let ((), answer) = with_deadline("the end of an endless body", async { tokio::join!(endless, answer) }).await;
        let answer = String::from_utf8_lossy(&answer);
        match path {
            // No response had started before the limit: the client receives an error.
            "/read" => assert!(answer.starts_with("HTTP/1.1 413 ") && answer.contains("E0506"), "{answer:.300}"),
            // The response had started: it must not look complete.
            _ => assert!(answer.starts_with("HTTP/1.1 200 ") && !answer.ends_with("0\r\n\r\n"), "{answer:.100}"),
        }
    }
}
