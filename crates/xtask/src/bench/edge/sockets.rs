//! WebSockets of sample-apps/chat: the memory of idle ones, chatting through rollouts, and a broadcast.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{
    http::Connection,
    processes,
    statistics::percentile,
    websocket::{self, Socket},
};

use super::part::{Figure, Run, apply, gateways};
use crate::bench::nodes::cluster::Cluster;

const HOST: &str = "chat.localhost";
const ROOM_MEMBERS: usize = 10;
const ROLLOUTS: usize = 10;

/// Handshakes at once.
const OPENERS: usize = 8;

/// Sockets that are opened before memory is first read, so that code, sandboxes and logs have theirs.
const WARM_UP_SOCKETS: usize = 200;

/// Open files of this program and of a worker, apart from the sockets.
const OTHER_FILES: usize = 1_000;

/// For requests in flight to end.
const PAUSE: Duration = Duration::from_secs(1);

pub fn idle(run: &Run<'_>) -> Result<Vec<Figure>> {
    let count = run.sockets;
    allow_files(count)?;
    let server = run.bench.start()?;
    apply(run.bench.command(&server), &chat_app(run, 0))?;
    let open = |number: usize| {
        let mut socket = Socket::open(&server.http, HOST, &format!("/ws?room=idle&name=user-{number}&echo=1"))?;
        echo(&mut socket).map(|()| socket)
    };
    let memory = || {
        thread::sleep(PAUSE);
        processes::anonymous_bytes(server.process.id())
    };
    let _warm = open_all(WARM_UP_SOCKETS, open)?;
    let before = memory()?;
    let mut sockets = open_all(count, open)?;
    let kib = (memory()? as f64 - before as f64) / 1024.0 / count as f64;
    sockets.iter_mut().try_for_each(echo).context("an idle socket was lost")?;
    Ok(vec![Figure::new(format!("memory of each of {count} idle WebSockets"), format!("{kib:.1} KiB"), "≤ 32 KiB", kib <= 32.0)])
}

pub fn chat(run: &Run<'_>) -> Result<Vec<Figure>> {
    let count = (run.sockets / 10).div_ceil(ROOM_MEMBERS);
    allow_files(count * ROOM_MEMBERS)?;
    let cluster = Cluster::start(run.bench, 0)?;
    apply(cluster.command(), &chat_app(run, 0))?;
    let mut rooms = websocket::open_rooms(&gateways(&cluster), HOST, count, ROOM_MEMBERS)?;
    let (chat, rolled_out) = websocket::chat_during(&mut rooms, || {
        (1..=ROLLOUTS).try_for_each(|release| {
            thread::sleep(PAUSE);
            apply(cluster.command(), &chat_app(run, release))
        })
    });
    rolled_out?;
    let what = |figure: &str| format!("{} chatting through {ROLLOUTS} rollouts, {figure}", count * ROOM_MEMBERS);
    let reason = chat.disconnects.first().map(|first| format!(", the first: {first}")).unwrap_or_default();
    Ok(vec![
        Figure::new(what("disconnected"), format!("{}{reason}", chat.disconnects.len()), "0", chat.disconnects.is_empty()),
        Figure::new(what("deliveries lost"), format!("{} of {}", chat.lost, chat.lost + chat.delivered), "0", chat.lost == 0),
    ])
}

pub fn broadcast(run: &Run<'_>) -> Result<Vec<Figure>> {
    let count = run.sockets;
    allow_files(count)?;
    let cluster = Cluster::start(run.bench, 0)?;
    apply(cluster.command(), &chat_app(run, 0))?;
    let gateways = gateways(&cluster);
    let open = |number: usize| Socket::open(&gateways[number % gateways.len()], HOST, &format!("/ws?room=all&name=user-{number}"));
    let mut sockets = open_all(count, open)?;
    let mut millis = Vec::new();
    for (round, gateway) in (0..run.rounds).zip(gateways.iter().cycle()) {
        thread::sleep(PAUSE);
        let (text, start) = (format!("broadcast {round} ends"), Instant::now());
        let answer = Connection::open(gateway)?.post(HOST, "/rooms/all", &[("Content-Type", "text/plain")], &text)?;
        ensure!((200..300).contains(&answer.status), "the broadcast was answered with {}: {}", answer.status, answer.body);
        sockets.iter_mut().try_for_each(|socket| socket.wait_for(&text)).context("a socket did not get the broadcast")?;
        millis.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let [median, slowest] = [50, 100].map(|rank| percentile(&mut millis, rank));
    let what = format!("a broadcast to {count} WebSockets on three nodes, until the last has it");
    Ok(vec![Figure::new(what, format!("{median:.0} ms, at most {slowest:.0} ms"), "≤ 500 ms", slowest <= 500.0)])
}

fn chat_app(run: &Run<'_>, release: usize) -> String {
    let routes = format!("[{{host: {HOST}, path: /ws, websocket: true}}, {{host: {HOST}, path: /rooms}}]");
    run.app("chat", "chat", &format!("env: {{RELEASE: r{release}}}, scale: {{perNode: true}}, routes: {routes}"))
}

fn echo(socket: &mut Socket) -> Result<()> {
    Ok(socket.send("anybody there").and_then(|()| socket.wait_for("anybody there"))?)
}

pub fn open_all(count: usize, open: impl Fn(usize) -> Result<Socket> + Sync) -> Result<Vec<Socket>> {
    let open = &open;
    thread::scope(|scope| {
        let share = |first: usize| scope.spawn(move || (first..count).step_by(OPENERS).map(open).collect::<Result<Vec<_>>>());
        let mut sockets = Vec::new();
        for opener in (0..OPENERS).map(share).collect::<Vec<_>>() {
            sockets.extend(opener.join().expect("an opener does not panic")?);
        }
        Ok(sockets)
    })
}

/// Raises the limit of open files, which children inherit, for so many sockets.
pub fn allow_files(sockets: usize) -> Result<()> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` lives through both calls.
    let is_raised = unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 && {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) == 0
        }
    };
    let needed = (sockets + WARM_UP_SOCKETS + OTHER_FILES) as u64;
    ensure!(is_raised && limit.rlim_max >= needed, "{needed} open files are needed: raise `ulimit -Hn`, or lower --sockets");
    Ok(())
}
