//! The CPU time of exporting 1,000 log lines per second, and the lines lost in a collector outage.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use harness::{http, processes, statistics::median, wait::wait_for};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::{Bench, Server},
    wrk,
};

const LINES_PER_SECOND: u64 = 1_000;
const LINES_PER_REQUEST: u64 = 2;
const OUTAGE_SECONDS: u64 = 60;

static COLLECTOR_IS_DOWN: AtomicBool = AtomicBool::new(false);

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let plain = bench.start()?;
    let exporting = bench.start_with(&["--otlp-logs", &format!("http://{}", listener.local_addr()?)])?;
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(accept_batches(&stream))));
    for server in [&plain, &exporting] {
        bench.apply(server, "hello", "hello", false)?;
        bench.apply(server, "logger", "exchanges", false)?;
    }
    let background = BackgroundLoad::start()?;
    let mut added = Vec::new();
    let mut loaded = Vec::new();
    for _ in 0..rounds {
        // Measured without the load, whose variation exceeds the difference.
        added.push(write_lines(&exporting, seconds)? - write_lines(&plain, seconds)?);
        let before = processes::cpu_micros(plain.process.id())?;
        wrk::load(&plain.http, "hello.localhost", 16, seconds)?;
        loaded.push((processes::cpu_micros(plain.process.id())? - before) / 1e3 / seconds as f64);
    }
    let method = format!("1,000 lines of about 100 bytes per second; the load is `hello` on 16 connections; {}", background.finish()?);

    COLLECTOR_IS_DOWN.store(true, Relaxed);
    write_lines(&exporting, OUTAGE_SECONDS)?;
    COLLECTOR_IS_DOWN.store(false, Relaxed);
    let metric = |name: &str| http::metric(&exporting.metrics, &format!("shoal_worker_log_export_{name}{{kind=\"lines\"}}"));
    wait_for("an empty export queue", || metric("pending").ok().filter(|pending| *pending == 0.0))?;
    let lost = ((rounds as u64 * seconds + OUTAGE_SECONDS) * LINES_PER_SECOND) as f64 - metric("sent_total")?;

    let added = median(added.into_iter());
    let percent = 100.0 * added / median(loaded.into_iter());
    let mut section = Section::new("Log export", &method, &["CPU ms per second", "% of a node under load", "lines lost in a 60 s outage"]);
    section.row(vec![format!("{added:.1}"), format!("{percent:.1}"), format!("{lost:.0}")]);
    Ok(section)
}

/// Makes a guest log for `seconds`. Returns the CPU time of the node in milliseconds per second.
fn write_lines(server: &Server, seconds: u64) -> Result<f64> {
    let before = processes::cpu_micros(server.process.id())?;
    let start = Instant::now();
    for line in (0..seconds * LINES_PER_SECOND).step_by(LINES_PER_REQUEST as usize) {
        thread::sleep(Duration::from_micros(line * 1_000_000 / LINES_PER_SECOND).saturating_sub(start.elapsed()));
        let status = http::complete_status(&server.http, "logger.localhost", &format!("/read?{line:090}"))?;
        ensure!(status == 200, "the logger responded with {status}");
    }
    // Includes the last batch.
    thread::sleep(Duration::from_millis(1_500));
    Ok((processes::cpu_micros(server.process.id())? - before) / 1e3 / seconds as f64)
}

/// Responds with 200 to every request, and closes the connection during the outage.
fn accept_batches(mut stream: &TcpStream) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    let mut length = 0;
    while reader.read_line(&mut line)? > 0 && !COLLECTOR_IS_DOWN.load(Relaxed) {
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse()?;
        } else if line == "\r\n" {
            io::copy(&mut reader.by_ref().take(length), &mut io::sink())?;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
        }
        line.clear();
    }
    Ok(())
}
