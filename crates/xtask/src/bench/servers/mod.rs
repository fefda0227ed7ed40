//! Servers in Python, JavaScript and Go with `listen` and the manifest of `shoal init`, beside the same programs without Shoal.

use std::{
    fs,
    net::TcpStream,
    path::PathBuf,
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use harness::{daemon::Daemon, http, ports::free_address, statistics::median, wait::wait_for, websocket::Socket};

use super::{
    calls::load::{self, Sample},
    language::Native,
    report::Section,
    server::{Bench, Server},
};
use crate::process;

const ANSWER: &str = r#"["an","order"]"#;
const WAITING_REQUESTS: usize = 40;
const SOCKETS: usize = 500;

/// Debian's packages of Go need neither modules nor a network.
const GO_SETTINGS: [(&str, &str); 3] = [("GO111MODULE", "off"), ("GOPATH", "/usr/share/gocode"), ("CGO_ENABLED", "0")];

/// One program and its node.
pub struct Project<'a> {
    bench: &'a Bench,
    pub server: Server,
    pub directory: PathBuf,
}

const NAME: &str = "service";
pub const HOST: &str = "service.localhost";

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "Servers in Python, JavaScript and Go",
        &format!("With `listen` and the manifest of `shoal init`; medians of {rounds} rounds. Only Shoal's CPU time includes a gateway"),
        &["work", "Shoal", "native", "ratio", "goal"],
    );
    let mut row = |work: &str, [own, native]: [f64; 2], goal: &str| {
        section.row(vec![work.to_owned(), format!("{own:.2}"), format!("{native:.2}"), format!("{:.2}", own / native), goal.to_owned()]);
    };
    let [waiting, request] = fastapi(bench, rounds, seconds)?;
    row(&format!("{WAITING_REQUESTS} FastAPI requests that await one second, s"), waiting, "≤ 1.3 s");
    row("CPU time of a FastAPI request (uvicorn with h11), µs", request, "≤ 2");
    row(&format!("CPU time of a broadcast to {SOCKETS} sockets with `ws`, µs"), broadcast(bench, rounds, seconds)?, "≤ 3");
    row("CPU time of a unary grpc-go call, µs", grpc(bench, rounds, seconds)?, "≤ 10");
    Ok(section)
}

fn fastapi(bench: &Bench, rounds: usize, seconds: u64) -> Result<[[f64; 2]; 2]> {
    let project = Project::new(bench, &[("app.py", include_str!("asgi_app.py")), ("requirements.txt", "fastapi\nuvicorn\n")])?;
    project.deploy()?;
    project.run("python3", "-m venv ../native")?;
    let pip = project.directory.join("../native/bin/pip");
    project.run(pip.to_str().context("a temporary path is text")?, "install --requirement requirements.txt")?;
    let native = project.start_native(Command::new(pip.with_file_name("uvicorn")).args(["app:app", "--http=h11", "--no-access-log"]))?;
    Ok([
        project.compare(&native, rounds, |_, address| waiting_seconds(address))?,
        project.compare(&native, rounds, |process, address| Ok(load::get(&[process], address, HOST, "/", ANSWER, seconds)?.micros))?,
    ])
}

fn waiting_seconds(address: &str) -> Result<f64> {
    let begin = Instant::now();
    let answers = thread::scope(|threads| {
        [(); WAITING_REQUESTS].map(|()| threads.spawn(|| http::body(address, HOST, "/wait"))).map(|one| one.join().expect("no panic"))
    });
    for answer in answers {
        ensure!(answer.as_ref().is_ok_and(|body| body == ANSWER), "a request has failed: {answer:?}");
    }
    Ok(begin.elapsed().as_secs_f64())
}

fn broadcast(bench: &Bench, rounds: usize, seconds: u64) -> Result<[f64; 2]> {
    let package = r#"{"type": "module", "dependencies": {"ws": "8"}}"#;
    let project = Project::new(bench, &[("server.js", include_str!("chat.ts")), ("package.json", package)])?;
    project.run("npm", "install --no-audit --no-fund")?;
    project.deploy()?;
    let native = project.start_native(Command::new("node").arg("server.js"))?;
    project.compare(&native, rounds, |process, address| {
        let mut sockets = (0..SOCKETS).map(|_| Socket::open(address, HOST, "/")).collect::<Result<Vec<_>>>()?;
        let (begin, mut broadcasts) = (Instant::now(), 0.0);
        let sample = load::charge(&[process], || {
            while begin.elapsed().as_secs() < seconds {
                sockets[0].send("news")?;
                sockets.iter_mut().try_for_each(|socket| socket.wait_for("news"))?;
                broadcasts += 1.0;
            }
            Ok(broadcasts)
        });
        Ok(sample?.micros)
    })
}

fn grpc(bench: &Bench, rounds: usize, seconds: u64) -> Result<[f64; 2]> {
    let project = Project::new(bench, &[("main.go", include_str!("rpc.go")), ("go.mod", "module service\n\ngo 1.24\n")])?;
    project.deploy()?;
    project.run("go", "build -o ../native .")?;
    let program = project.directory.join("../native");
    let native = project.start_native(&mut Command::new(&program))?;
    project.compare(&native, rounds, |process, address| {
        let calls =
            |seconds: u64| Ok(process::output(Command::new(&program).args([address, HOST, &seconds.to_string()]))?.trim().parse()?);
        let Sample { micros, .. } = load::after_warm_up(seconds, |seconds| load::charge(&[process], || calls(seconds)))?;
        Ok(micros)
    })
}

impl<'a> Project<'a> {
    pub fn new(bench: &'a Bench, files: &[(&str, &str)]) -> Result<Self> {
        let server = bench.start()?;
        let directory = server.directory.path().join(NAME);
        for (name, text) in files {
            let path = directory.join(name);
            fs::create_dir_all(path.parent().expect("it is in the project"))?;
            fs::write(path, text)?;
        }
        Ok(Self { bench, server, directory })
    }

    fn deploy(&self) -> Result<()> {
        for words in ["init", "apply -f app.yaml --build --accept-permissions"] {
            process::output(self.shoal().args(words.split(' ')).envs(GO_SETTINGS))?;
        }
        Ok(())
    }

    pub fn shoal(&self) -> Command {
        let mut command = self.bench.command(&self.server);
        command.current_dir(&self.directory);
        command
    }

    fn run(&self, program: &str, words: &str) -> Result<String> {
        process::output(Command::new(program).args(words.split(' ')).envs(GO_SETTINGS).current_dir(&self.directory))
    }

    pub fn start_native(&self, command: &mut Command) -> Result<Native> {
        let address = free_address();
        let port = address.rsplit_once(':').context("an address has a port")?.1;
        command.envs([("PORT", port), ("UVICORN_PORT", port)]).current_dir(&self.directory).stderr(Stdio::null());
        let process = Daemon::spawn(command)?;
        wait_for("the native server", || TcpStream::connect(&address).ok())?;
        Ok(Native { process, address })
    }

    /// The medians on Shoal and natively, of a figure of a process and its address. Alternates between both servers.
    fn compare(&self, native: &Native, rounds: usize, figure: impl Fn(u32, &str) -> Result<f64>) -> Result<[f64; 2]> {
        let round = |_| Ok([figure(self.server.process.id(), &self.server.http)?, figure(native.process.id(), &native.address)?]);
        let rounds = (0..rounds).map(round).collect::<Result<Vec<_>>>()?;
        Ok([0, 1].map(|side| median(rounds.iter().map(|round| round[side]))))
    }
}
