//! An axum service with `listen`: its CPU time beside the same program behind nginx, its first request, its queries and its WebSockets.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use harness::{daemon::Daemon, http, ports::free_address, postgres::Postgres, statistics::median, wait::wait_for, websocket::Socket};

use super::{
    calls::{load, proxy, wasmtime::find_wasmtime},
    report::Section,
    server::{Bench, Server},
};
use crate::process;

const MANIFEST: &str = r#"
workspace = {}
package = {name = "service", edition = "2024"}
dependencies = {axum = {version = "0.8", features = ["ws"]}, tokio = {version = "1", features = ["full"]}}
target.'cfg(target_os = "wasi")'.dependencies.sqlx = {version = "0.9", default-features = false, features = ["postgres", "runtime-tokio"]}
"#;

const ANSWER: &str = r#"["an","order"]"#;
const ONE_PROCESS: &str = "scale: {replicas: 1}, reuse: {keepRunning: true}";
const SOCKETS: usize = 500;
const QUERIES: usize = 5;

/// Longer than a process lasts without requests, and than an app takes to scale to zero.
const IDLE: Duration = Duration::from_secs(120);

struct Service<'a> {
    bench: &'a Bench,
    server: Server,
    project: PathBuf,
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "A service in Rust",
        &format!(
            "An axum service with `listen` and a small JSON response; medians of {rounds} rounds. CPU time includes the gateway, or nginx. \
             First requests follow two idle minutes"
        ),
        &["work", "Shoal", "baseline", "ratio", "goal"],
    );
    let service = Service::build(bench)?;
    let mut row = |work: &str, own: f64, baseline: Option<(f64, &str)>, goal: &str| {
        let (text, ratio) = baseline.map(|(base, name)| (format!("{base:.2} ({name})"), format!("{:.2}", own / base))).unwrap_or_default();
        section.row(vec![work.to_owned(), format!("{own:.2}"), text, ratio, goal.to_owned()]);
    };
    let [own, wasmtime, native] = service.request_micros(rounds, seconds)?;
    row("CPU time of a request, µs", own, Some((wasmtime, "nginx and `wasmtime run`")), "≤ 0.6");
    row("CPU time of a request, µs", own, Some((native, "nginx and native axum")), "≤ 2.5");
    let [with, without] = service.millis_beside_sockets()?;
    row(&format!("a request beside {SOCKETS} idle WebSockets, ms"), with, Some((without, "without them")), "≤ 2 ms more");
    row(&format!("{QUERIES} concurrent queries of one second, s"), service.query_seconds()?, None, "≤ 1.2 s");
    row("first request after scaling to zero, ms", service.first_request_millis(rounds)?, None, "≤ 10 ms");
    Ok(section)
}

impl<'a> Service<'a> {
    /// The project stays in the cache, because its builds take minutes.
    fn build(bench: &'a Bench) -> Result<Self> {
        let project = process::cache_directory()?.join("bench-rust");
        fs::create_dir_all(project.join("src"))?;
        fs::write(project.join("Cargo.toml"), MANIFEST)?;
        fs::write(project.join("src/main.rs"), include_str!("rust_service.rs.in"))?;
        for (mut command, words) in [(process::cargo(), ["build", "--release"]), (Command::new(&bench.shoal), ["componentize", "."])] {
            process::run(command.args(words).env("CARGO_TARGET_DIR", project.join("target")).current_dir(&project))?;
        }
        Ok(Self { bench, server: bench.start()?, project })
    }

    /// Returns the host of the app.
    fn apply(&self, name: &str, fields: &str) -> Result<String> {
        let (host, path) = (format!("{name}.localhost"), self.server.directory.path().join("app.yaml"));
        let source = self.project.join("app.wasm");
        let component = format!("source: {}, listen: {{port: 8080}}, routes: [{{host: {host}}}], {fields}", source.display());
        fs::write(
            &path,
            format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{{component}}}}}}}\n"),
        )?;
        process::output(self.bench.command(&self.server).args(["apply", "--accept-permissions", "-f"]).arg(path))?;
        Ok(host)
    }

    /// Of Shoal, `wasmtime run` and the native program. Alternates between them.
    fn request_micros(&self, rounds: usize, seconds: u64) -> Result<[f64; 3]> {
        let host = self.apply("cost", ONE_PROCESS)?;
        let mut wasmtime = Command::new(find_wasmtime()?);
        wasmtime.args(["run", "-S", "inherit-network,inherit-env"]).arg(self.project.join("app.wasm"));
        let mut baselines = [wasmtime, Command::new(self.project.join("target/release/service"))];
        let mut costs: [Vec<f64>; 3] = Default::default();
        for _ in 0..rounds {
            costs[0].push(load::get(&[self.server.process.id()], &self.server.http, &host, "/", ANSWER, seconds)?.micros);
            for (command, costs) in baselines.iter_mut().zip(&mut costs[1..]) {
                costs.push(behind_nginx(command, tempfile::tempdir()?.path(), seconds)?);
            }
        }
        Ok(costs.map(|costs| median(costs.into_iter())))
    }

    /// With the sockets, and before they were opened.
    fn millis_beside_sockets(&self) -> Result<[f64; 2]> {
        let host = self.apply("sockets", &format!("{ONE_PROCESS}, resources: {{maxInFlight: 1000, memory: 256Mi}}"))?;
        let mut connection = http::Connection::open(&self.server.http)?;
        let mut latency = || anyhow::Ok(median((0..500).map(|_| millis(&mut connection, &host)).collect::<Result<Vec<_>>>()?.into_iter()));
        let without = latency()?;
        let mut sockets = (0..SOCKETS).map(|_| Socket::open(&self.server.http, &host, "/socket")).collect::<Result<Vec<_>>>()?;
        let with = latency()?;
        sockets.iter_mut().try_for_each(|socket| socket.send("open").and_then(|()| socket.wait_for("open")))?;
        Ok([with, without])
    }

    fn query_seconds(&self) -> Result<f64> {
        let address = free_address();
        let mut postgres = Postgres::create(&address)?;
        postgres.start()?;
        wait_for("PostgreSQL", || process::output(&mut postgres.command("pg_isready")).ok())?;
        let url = format!("postgres://postgres:{}@{address}/postgres?sslmode=disable", harness::postgres::PASSWORD);
        let host =
            self.apply("queries", &format!("{ONE_PROCESS}, env: {{DATABASE_URL: '{url}'}}, egress: {{allow: ['tcp://{address}']}}"))?;
        let (gateway, begin) = (&self.server.http, Instant::now());
        let answers = thread::scope(|threads| {
            [(); QUERIES]
                .map(|()| threads.spawn(|| http::body(gateway, &host, "/query")))
                .map(|query| query.join().expect("it does not panic"))
        });
        let seconds = begin.elapsed().as_secs_f64();
        for answer in answers {
            ensure!(answer.as_ref().is_ok_and(|body| body == "Ok(())"), "a query has failed: {answer:?}");
        }
        Ok(seconds)
    }

    fn first_request_millis(&self, rounds: usize) -> Result<f64> {
        let hosts = (0..rounds).map(|round| self.apply(&format!("idle-{round}"), "")).collect::<Result<Vec<_>>>()?;
        eprintln!("bench: leaving the apps idle for {IDLE:?}");
        thread::sleep(IDLE);
        let mut connection = http::Connection::open(&self.server.http)?;
        Ok(median(hosts.iter().map(|host| millis(&mut connection, host)).collect::<Result<Vec<_>>>()?.into_iter()))
    }
}

fn millis(connection: &mut http::Connection, host: &str) -> Result<f64> {
    let begin = Instant::now();
    let answer = connection.get(host, "/")?;
    ensure!(answer.body == ANSWER, "a request has failed: {}", answer.body);
    Ok(begin.elapsed().as_secs_f64() * 1e3)
}

/// CPU microseconds of a request in `server` and nginx together.
fn behind_nginx(server: &mut Command, directory: &Path, seconds: u64) -> Result<f64> {
    let address = free_address();
    let port = address.rsplit_once(':').context("an address has a port")?.1;
    let server = Daemon::spawn(server.env("PORT", port).stdout(Stdio::null()))?;
    wait_for("the baseline", || http::status(&address, "localhost").ok())?;
    let (nginx, front) = proxy::in_front_of(directory, &address)?;
    Ok(load::get(&[nginx.id(), server.id()], &front, "localhost", "/", ANSWER, seconds)?.micros)
}
