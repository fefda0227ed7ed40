//! The entry node never changes a request's result: one table of exchanges runs directly, through a hop, through a link,
//! and through both.

pub mod client;

use client::{
    Client,
    Step::{self, Continue, Disconnect, Finish, Head, Read, ReadAll, Trailer, Write},
};
use cluster_tests::{DEADLINE, cluster::Cluster, eventually, guest, node::Node, raw};
use http::{Request, Version};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};

/// One request to sample-apps/exchanges.
struct Exchange {
    path: &'static str,
    header: Option<(&'static str, &'static str)>,
    steps: &'static [Step],
    client_sees: &'static str,
    /// Empty if it does not read the upload.
    guest_sees: &'static str,
}

/// A way to the component `api`, which runs on the first node.
#[derive(Debug, Clone, Copy)]
struct Entry {
    name: &'static str,
    node: usize,
    host: &'static str,
}

const API_HOST: &str = "api.localhost";

const ENTRIES: [Entry; 4] = [
    Entry { name: "direct", node: 0, host: API_HOST },
    Entry { name: "hop", node: 1, host: API_HOST },
    Entry { name: "link", node: 0, host: "near.localhost" },
    Entry { name: "link-hop", node: 1, host: "far.localhost" },
];

const LENGTH: (&str, &str) = ("content-length", "900000");
const TRAILER: (&str, &str) = ("trailer", "x-sum");
const EXPECT: (&str, &str) = ("expect", "100-continue");

/// Sends more than any flow control window after the response.
const LATE: &[Step] = &[Write(10), Head, ReadAll, Write(899_990), Finish];
const ABANDONED: &[Step] = &[Write(10), Head, ReadAll, Write(10), Disconnect];

const EXCHANGES: &[Exchange] = &[
    exchange("/read", &[Write(900_000), Finish, Head, ReadAll], "200 900000 bytes", "900000 bytes").with(LENGTH),
    exchange("/headers", &[Write(1), Finish, Head, ReadAll], "200 length false", ""),
    // Early responses and late uploads.
    exchange("/accept", LATE, "202 ok", "900000 bytes"),
    exchange("/accept", LATE, "202 ok", "900000 bytes").with(LENGTH),
    exchange("/accept-empty", LATE, "204", "900000 bytes"),
    exchange("/accept-length", &[Head, Read(2), Write(900_000), Finish, ReadAll], "202 length=2 ok", "900000 bytes").with(LENGTH),
    // Unread uploads.
    exchange("/refuse", &[Write(10), Head, ReadAll], "401 no", ""),
    exchange("/ignore", &[Write(900_000), Finish, Head, ReadAll], "200 x*2000000", ""),
    // Abandoned uploads, and an upload beyond `maxBody`.
    exchange("/accept", ABANDONED, "202", "an error"),
    exchange("/accept", ABANDONED, "202", "an error").with(LENGTH),
    exchange("/endless", &[Write(200_000), Head, Read(5), Disconnect], "200", "no reader"),
    exchange("/report", &[Head, Write(1_100_000), ReadAll], "200 an error", "an error"),
    // Trailers.
    exchange("/read", &[Write(3), Trailer, Head, ReadAll], "200 3 bytes and a trailer", "3 bytes and a trailer").with(TRAILER),
    exchange("/accept", &[Head, ReadAll, Write(3), Trailer, Finish], "202 ok", "3 bytes and a trailer").with(TRAILER),
    // Streams in both directions, and responses that fail.
    exchange(
        "/echo",
        &[Write(1), Head, Read(1), Write(899_999), Read(900_000), Finish, ReadAll],
        "200 x*900000 {x-sum: 900000 bytes}",
        "900000 bytes",
    ),
    exchange("/break", &[Head, Read(4), Finish, ReadAll], "200 half (broken)", "0 bytes"),
    exchange("/break-length", &[Head, Read(4), Finish, ReadAll], "200 length=9 half (broken)", "0 bytes"),
    // `Expect`.
    exchange("/read", &[Continue, Write(3), Finish, Head, ReadAll], "100 200 3 bytes", "3 bytes").with(EXPECT),
    exchange("/accept", &[Continue, Head, ReadAll, Write(3), Finish], "100 202 ok", "3 bytes").with(EXPECT),
    exchange("/refuse", &[Head, ReadAll], "401 no", "").with(EXPECT),
    exchange("/headers", &[Head, ReadAll], "200 length false", "").with(EXPECT),
];

const fn exchange(path: &'static str, steps: &'static [Step], client_sees: &'static str, guest_sees: &'static str) -> Exchange {
    Exchange { path, header: None, steps, client_sees, guest_sees }
}

impl Exchange {
    const fn with(self, header: (&'static str, &'static str)) -> Self {
        Self { header: Some(header), ..self }
    }
}

async fn start() -> Cluster {
    let cluster = Cluster::start(1, 1).await;
    let component = |name: &str, node: &str, fields: &str| {
        format!(
            "{name}: {{source: {}, scale: {{replicas: 1}}, routes: [{{host: {name}.localhost, maxBody: 1Mi}}], \
             placement: {{nodeSelector: {{node: {node}}}}}, {fields}}}",
            guest("exchanges").display()
        )
    };
    let relay = "env: {RELAY: '1'}, links: {http: {api: {to: api}}}";
    let components = [component("api", "node-a", ""), component("near", "node-a", relay), component("far", "node-b", relay)].join(", ");
    let manifest = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{{components}}}}}}}");
    cluster.nodes[0].apply(&manifest).expect(0);
    for Entry { name, node, host } in ENTRIES {
        let address = &cluster.nodes[node].http;
        eventually(name, || async { raw::get(address, host, "/headers").await.ok().filter(|answer| answer.status == 200) }).await;
    }
    cluster
}

/// The rest of the line in which the guest logs `event` for `label`.
async fn logged(node: &Node, label: &str, event: &str) -> String {
    let start = format!("{label} {event}");
    eventually(&start, || async { node.run("logs shop/api").out.lines().find_map(|line| Some(line.split_once(&start)?.1.to_owned())) })
        .await
}

/// Returns how the results differ from the expected results.
async fn difference(cluster: &Cluster, entry: Entry, version: Version, row: usize) -> Option<String> {
    let Exchange { path, header, steps, client_sees, guest_sees } = EXCHANGES[row];
    let label = format!("{version:?}-{}-{row}", entry.name);
    let mut request = Request::post(format!("http://{}{path}?{label}", entry.host)).header("host", entry.host).header("te", "trailers");
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let mut client = Client::start(&cluster.nodes[entry.node].http, version, request).await;
    for step in steps {
        if timeout(DEADLINE, client.run(*step)).await.is_err() {
            return Some(format!("{label} {path}: {step:?} timed out"));
        }
    }
    let transcript = client.transcript();
    // WASI has no interim responses, so the caller of a link sends its body without waiting for the callee.
    let is_sent_early = entry.host != API_HOST && transcript.strip_prefix("100 ") == Some(client_sees);
    if transcript != client_sees && !is_sent_early {
        return Some(format!("{label} {path}: the client saw {transcript}"));
    }
    if guest_sees.is_empty() {
        return None;
    }
    let seen = logged(&cluster.nodes[0], &label, "saw: ").await;
    (seen != guest_sees).then(|| format!("{label} {path}: the guest saw {seen}"))
}

async fn check_table(version: Version) {
    let cluster = start().await;
    let mut differences = Vec::new();
    // The gateway sends `100 Continue` only on HTTP/1.1.
    for row in (0..EXCHANGES.len()).filter(|row| version == Version::HTTP_11 || EXCHANGES[*row].header != Some(EXPECT)) {
        for entry in ENTRIES {
            differences.extend(difference(&cluster, entry, version, row).await.inspect(|difference| eprintln!("{difference}")));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
    // A release counts a broken response only if it has the error code of a guest.
    let broken = eventually("the access log of both broken responses for each entry", || async {
        let log = cluster.nodes[0].run("logs shop/api --access -o json").out;
        let lines: Vec<String> = log.lines().filter(|line| line.contains("/break")).map(str::to_owned).collect();
        (lines.len() == 2 * ENTRIES.len()).then_some(lines)
    })
    .await;
    assert!(broken.iter().all(|line| line.contains("E0307")), "{broken:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn http1_exchanges_have_equal_results_at_every_entry() {
    check_table(Version::HTTP_11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_exchanges_have_equal_results_at_every_entry() {
    check_table(Version::HTTP_2).await;
}

/// An HTTP/2 frame with a payload of less than 256 bytes.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream][..], payload].concat()
}

/// Starts an upload, and resets it with `NO_ERROR`, which hyper cannot send. Returns what the guest saw.
async fn reset_without_error(cluster: &Cluster, entry: Entry) -> String {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const END_HEADERS: u8 = 4;
    let label = format!("reset-{}", entry.name);
    let path = format!("/accept-empty?{label}");
    let mut fields = Vec::new();
    for (name, value) in [(":method", "POST"), (":scheme", "http"), (":authority", entry.host), (":path", path.as_str())] {
        fields.extend([&[0, name.len() as u8][..], name.as_bytes(), &[value.len() as u8][..], value.as_bytes()].concat());
    }
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let request = [preface, frame(SETTINGS, 0, 0, &[]), frame(HEADERS, END_HEADERS, 1, &fields), frame(DATA, 0, 1, b"half")].concat();
    let mut socket = TcpStream::connect(&cluster.nodes[entry.node].http).await.expect("the gateway listens");
    socket.write_all(&request).await.expect("an open socket");
    logged(&cluster.nodes[0], &label, "reads").await;
    socket.write_all(&frame(RST_STREAM, 0, 1, &[0; 4])).await.expect("an open socket");
    logged(&cluster.nodes[0], &label, "saw: ").await
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_upload_is_never_the_end_of_a_body() {
    let cluster = start().await;
    let mut seen = Vec::new();
    for entry in ENTRIES {
        seen.push(("reset", entry.name, reset_without_error(&cluster, entry).await));
    }
    for Entry { name, node, host } in ENTRIES.into_iter().filter(|entry| entry.host != API_HOST) {
        let answer = raw::get(&cluster.nodes[node].http, host, &format!("/trap/accept-empty?trap-{name}")).await.expect("a response");
        assert_eq!(answer.status, 500, "{name}");
        seen.push(("trap", name, logged(&cluster.nodes[0], &format!("trap-{name}"), "saw: ").await));
    }
    assert!(seen.iter().all(|(_, _, outcome)| outcome == "an error"), "{seen:?}");
}
