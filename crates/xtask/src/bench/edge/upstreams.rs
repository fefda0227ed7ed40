//! Upstreams: CPU time beside nginx as a reverse proxy, targets that stop under load, and idle tunnels through a release.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use harness::{
    cluster::Cluster,
    http::{self, Connection},
    nginx::Nginx,
    ports::free_address,
    processes, signals,
    statistics::median,
    wait::wait_for,
    websocket::{self, Socket},
};

use super::{
    part::{Figure, Run, Subject, apply},
    sockets::{allow_files, open_all},
};
use crate::{bench::wrk::CONNECTIONS, process};

const HOST: &str = "old.localhost";
const SITE_HOST: &str = "site.localhost";
const FILES: [(&str, &str, usize); 2] = [("/index.html", "100 bytes", 100), ("/large.bin", "1 MB", 1_000_000)];

/// Together they send 1,000 requests a second.
const CLIENTS: usize = 20;
const REQUEST_EVERY: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Tally {
    requests: u32,
    failed_gets: u32,
    failed_posts: u32,
}

/// The first node proxies to nginx. For comparison it forwards requests for the same files to a site on the second node.
pub fn cost(run: &Run<'_>) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let (directory, site) = (directory.path(), directory.path().join("site"));
    // The workers of nginx run as another user.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
    fs::create_dir(&site)?;
    FILES.iter().try_for_each(|(path, _, bytes)| fs::write(site.join(&path[1..]), vec![b'x'; *bytes]))?;
    let (back, front) = (free_address(), free_address());
    let _target = start_nginx(directory, &back, "access_log off; sendfile on;", "root site;")?;
    let pool = format!("access_log access.log; upstream old {{ server {back}; keepalive {CONNECTIONS}; keepalive_requests 100000000; }}");
    let pass = "proxy_pass http://old; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_max_temp_file_size 0;";
    let nginx = start_nginx(directory, &front, &pool, pass)?;
    let cluster = Cluster::start(&run.bench.shoal, directory, true)?;
    let (entry, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    let site = format!("site: {{source: {}, routes: [{{host: {SITE_HOST}}}], {}}}", site.display(), only_on(&other.name));
    apply(entry.shoal(&[]), &manifest(&[&back], &only_on(&entry.name), &site))?;
    let (gateway, mut figures) = (entry.address("http"), Vec::new());
    for (path, title, _) in FILES {
        let subject = |process, address: &str, host| Subject { process, address: address.to_owned(), host, path, headers: Vec::new() };
        let subjects = [
            subject(entry.process.id(), gateway, HOST),
            subject(nginx.id(), &front, HOST),
            subject(entry.process.id(), gateway, SITE_HOST),
        ];
        let micros: Vec<f64> = run.cpu_micros(&subjects)?.into_iter().map(|rounds| median(rounds.into_iter())).collect();
        for (name, baseline, goal, ratio_max) in
            [("nginx", micros[1], "≤ 1.5 ×", 1.5), ("the entry node of a hop", micros[2], "≤ 1 ×", 1.0)]
        {
            let ratio = micros[0] / baseline;
            let measured = format!("{ratio:.2} × ({:.0} and {baseline:.0} µs)", micros[0]);
            figures.push(Figure::new(
                format!("{title} from an upstream, CPU time compared with {name}"),
                measured,
                goal,
                ratio <= ratio_max,
            ));
        }
    }
    cluster.stop()?;
    Ok(figures)
}

/// One of two targets is killed and returns. Then the other target is restarted gracefully.
pub fn failover(run: &Run<'_>) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let log = "log_format line $request; access_log requests.log line;";
    let start = |address: &str| start_nginx(directory.path(), address, log, "return 200 ok;");
    let addresses = [free_address(), free_address()];
    let (first, second, server) = (start(&addresses[0])?, start(&addresses[1])?, run.bench.start()?);
    apply(run.bench.command(&server), &manifest(&[&addresses[0], &addresses[1]], "scale: {replicas: 1}", ""))?;
    let pause = || thread::sleep(Duration::from_secs(run.seconds));
    let disturb = || -> Result<[Nginx; 2]> {
        pause();
        processes::descendants(first.id()).into_iter().for_each(signals::kill);
        pause();
        let returned = start(&addresses[0])?;
        pause();
        signals::send(second.id(), libc::SIGQUIT);
        pause();
        let restarted = start(&addresses[1])?;
        pause();
        Ok([returned, restarted])
    };
    let (is_done, gateway, begun) = (&AtomicBool::new(false), server.http.as_str(), Instant::now());
    let (targets, tallies) = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || send_until(is_done, gateway, number))).collect();
        let targets = disturb();
        is_done.store(true, Relaxed);
        (targets, clients.into_iter().map(|client| client.join().expect("a client does not panic")).collect::<Result<Vec<_>>>())
    });
    let (_targets, tallies) = (targets?, tallies?);
    let sum = |field: fn(&Tally) -> u32| tallies.iter().map(field).sum::<u32>();
    let (rate, failed) = (f64::from(sum(|tally| tally.requests)) / begun.elapsed().as_secs_f64(), sum(|tally| tally.failed_gets));
    let log = fs::read_to_string(directory.path().join("requests.log"))?;
    let posts: Vec<&str> = log.lines().filter(|line| line.starts_with("POST")).collect();
    ensure!(!posts.is_empty(), "the targets have logged no POST");
    let repeated = posts.len() - posts.iter().collect::<BTreeSet<_>>().len();
    let what = |figure: &str| format!("a target killed and a target restarted at {rate:.0} requests a second, {figure}");
    Ok(vec![
        Figure::new(what("failed GETs"), failed.to_string(), "0", failed == 0),
        Figure::new(what("repeated POSTs"), format!("{repeated} of {}", posts.len()), "0", repeated == 0),
        Figure::without_goal(what("failed POSTs"), sum(|tally| tally.failed_posts).to_string()),
    ])
}

/// Two thirds of the tunnels take a hop.
pub fn tunnels(run: &Run<'_>) -> Result<Vec<Figure>> {
    let count = run.sockets / 10;
    allow_files(2 * count)?;
    let (directory, listener) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?);
    let target = listener.local_addr()?.to_string();
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(thread::spawn(move || answer_socket(&stream)))));
    let cluster = Cluster::start(&run.bench.shoal, directory.path(), true)?;
    let (first, hello) = (&cluster.nodes[0], run.bench.guests.join("hello.wasm"));
    let deploy = |version: u32| {
        let api = format!("api: {{source: {}, env: {{VERSION: v{version}}}, routes: [{{host: {HOST}, path: /api}}]}}", hello.display());
        apply(first.shoal(&[]), &manifest(&[&target], &only_on(&first.name), &api))?;
        process::output(&mut first.shoal(&["wait", "app/shop", "--for", "stable"]))
    };
    deploy(1)?;
    let gateways: Vec<&str> = cluster.nodes.iter().map(|node| node.http.as_str()).collect();
    let memory = || cluster.nodes.iter().map(|node| processes::anonymous_bytes(node.process.id())).sum::<Result<u64>>();
    let before = memory()?;
    let sockets = open_all(count, |number| Socket::open(gateways[number % gateways.len()], HOST, "/"))?;
    let kib = memory()?.saturating_sub(before) as f64 / 1024.0 / count as f64;
    deploy(2)?;
    thread::sleep(Duration::from_secs(run.seconds + 1));
    let closed = sockets.into_iter().filter_map(|mut socket| socket.send("").and_then(|()| socket.wait_for("ok")).err()).count();
    cluster.stop()?;
    Ok(vec![
        Figure::new(format!("{count} idle tunnels through a change of another component, closed"), closed.to_string(), "0", closed == 0),
        Figure::without_goal("memory of each idle tunnel, on all nodes together", format!("{kib:.1} KiB")),
    ])
}

/// An app with an upstream that has `fields`, and the `other` component.
fn manifest(targets: &[&str], fields: &str, other: &str) -> String {
    let targets: Vec<String> = targets.iter().map(|address| format!("http://{address}")).collect();
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  rollout: {{watch: 0s}}\n  components:\n    \
         old: {{upstream: {{targets: {targets:?}}}, routes: [{{host: {HOST}}}], {fields}}}\n    {other}\n"
    )
}

fn only_on(node: &str) -> String {
    format!("scale: {{replicas: 1}}, placement: {{nodeSelector: {{node: {node}}}}}")
}

fn start_nginx(directory: &Path, address: &str, http: &str, location: &str) -> Result<Nginx> {
    let (_, port) = address.split_once(':').context("an address has a port")?;
    let nginx = Nginx::start(directory, port, &format!("{http} server {{ listen {address}; location / {{ {location} }} }}"))?;
    wait_for("nginx", || http::status(address, HOST).ok().filter(|status| *status == 200))?;
    Ok(nginx)
}

/// Alternates between GET and POST. Each request has a path of its own.
fn send_until(is_done: &AtomicBool, gateway: &str, client: usize) -> Result<Tally> {
    let (mut connection, mut tally, begun) = (Connection::open(gateway)?, Tally::default(), Instant::now());
    for is_post in [false, true].into_iter().cycle().take_while(|_| !is_done.load(Relaxed)) {
        thread::sleep((REQUEST_EVERY * tally.requests).saturating_sub(begun.elapsed()));
        tally.requests += 1;
        let path = format!("/{client}/{}", tally.requests);
        let answer = if is_post { connection.post(HOST, &path, &[], "order") } else { connection.get(HOST, &path) };
        if !answer.is_ok_and(|answer| answer.status == 200) {
            tally.failed_posts += u32::from(is_post);
            tally.failed_gets += u32::from(!is_post);
            connection = Connection::open(gateway)?;
        }
    }
    Ok(tally)
}

/// Accepts a [`Socket`], and answers its first empty message.
fn answer_socket(mut stream: &TcpStream) -> io::Result<()> {
    BufReader::new(stream).lines().map_while(io::Result::ok).find(String::is_empty).ok_or(io::ErrorKind::UnexpectedEof)?;
    let head = format!("HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: {}\r\n\r\n", websocket::ACCEPT);
    stream.write_all(head.as_bytes())?;
    stream.read_exact(&mut [0; 6])?;
    stream.write_all(b"\x81\x02ok")
}
