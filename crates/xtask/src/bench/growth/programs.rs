//! Operations of an ordinary HTTP program in each language, which runs with the manifest of `shoal init` and natively.

use std::{cell::Cell, fs, process::Command, time::Duration};

use anyhow::{Result, ensure};
use harness::{http::Connection, websocket::Socket};

use super::{Cost, cpu_millis};
use crate::{
    bench::{
        language::Native,
        python::start_gunicorn,
        server::Bench,
        servers::{HOST, Project},
    },
    process,
};

/// Of [`Call::Beside`].
const REQUESTS: usize = 200;

/// Of [`Call::Broadcast`].
const BROADCASTS: usize = 20;

/// A slow operation should get a figure instead of a timeout. [`OVERLAY`] allows as much.
const TIMEOUT: Duration = Duration::from_secs(120);

const OVERLAY: &str = "{apiVersion: shoal.dev/v1, kind: App, metadata: {name: service},
    spec: {components: {web: {resources: {memory: 256Mi, cpuTime: 120s, timeout: 120s}, env: {RELEASE: 'NUMBER'}}}}}";

/// Enlarges the Volume that `shoal init` writes for the Python program.
const VOLUME_OVERLAY: &str = "\n---\n{apiVersion: shoal.dev/v1, kind: Volume, metadata: {name: service}, spec: {maxBytes: 256Mi}}";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Language {
    Rust,
    Go,
    JavaScript,
    Python,
}

/// What a client does. A path stands for `GET /PATH?n=N`, whose answer must equal the native program's answer.
#[derive(Clone, Copy)]
pub enum Call {
    Get(&'static str),
    /// `prepare` is not measured.
    Warm {
        prepare: &'static str,
        path: &'static str,
    },
    /// The same with a release in between, which empties the cache of the Volume.
    Cold {
        prepare: &'static str,
        path: &'static str,
    },
    /// Small requests after this path has left N things behind. The baseline is Shoal with none of them.
    Beside(&'static str),
    /// Opens N WebSockets, which all must receive the messages of the first.
    Broadcast,
    /// Sends N messages, and waits for each to return.
    Echo,
}

/// The program of a language, on its own node and natively.
pub struct Program<'a> {
    native: Native,
    project: Project<'a>,
    language: Language,
    releases: Cell<u32>,
}

impl<'a> Program<'a> {
    pub fn start(bench: &'a Bench, language: Language) -> Result<Self> {
        let project = Project::new(bench, language.files())?;
        // It stays in the cache, because the dependencies of the Rust program take minutes to build.
        let target = process::cache_directory()?.join("bench-growth");
        let run = |command: &mut Command, words: &str| {
            process::output(command.args(words.split(' ')).env("CARGO_TARGET_DIR", &target).current_dir(&project.directory))
        };
        let native = match language {
            Language::Rust => {
                run(&mut process::cargo(), "build --release")?;
                project.start_native(&mut Command::new(target.join("release/service")))?
            }
            Language::Go => {
                run(&mut Command::new("go"), "build -o ../native .")?;
                project.start_native(&mut Command::new(project.directory.join("../native")))?
            }
            Language::JavaScript => {
                run(&mut Command::new("npm"), "install --no-audit --no-fund")?;
                project.start_native(Command::new("node").arg("server.ts").env("TZ", "UTC"))?
            }
            Language::Python => start_gunicorn(&project.directory, ".", 1)?,
        };
        for words in ["init", "build"] {
            run(&mut project.shoal(), words)?;
        }
        let program = Self { native, project, language, releases: Cell::new(0) };
        program.release()?;
        Ok(program)
    }

    /// The changed variable makes a new revision, which replaces the instance.
    fn release(&self) -> Result<()> {
        self.releases.update(|releases| releases + 1);
        let volume = if self.language == Language::Python { VOLUME_OVERLAY } else { "" };
        fs::write(self.project.directory.join("../overlay.yaml"), OVERLAY.replace("NUMBER", &self.releases.get().to_string()) + volume)?;
        let words = "apply --overlay ../overlay.yaml --prebuilt --no-gate --accept-permissions";
        process::output(self.project.shoal().args(words.split(' '))).map(drop)
    }

    pub fn measure(&self, call: Call, size: u32) -> Result<Cost> {
        let server = &self.project.server;
        let side = |process, address: &str, size| {
            if let Call::Warm { prepare, .. } | Call::Cold { prepare, .. } | Call::Beside(prepare) = call {
                get(address, prepare, size)?;
            }
            if matches!(call, Call::Cold { .. }) && address == server.http {
                self.release()?;
            }
            cpu_millis(process, || call.send(address, size))
        };
        let (millis, answer) = side(server.process.id(), &server.http, size)?;
        let (baseline_millis, expected) = match call {
            Call::Beside(_) => side(server.process.id(), &server.http, 0)?,
            _ => side(self.native.process.id(), &self.native.address, size)?,
        };
        ensure!(!answer.is_empty() && answer == expected, "the answer {answer:.60} differs from the baseline's {expected:.60}");
        Ok(Cost { millis, baseline_millis })
    }
}

impl Language {
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Rust => &[("src/main.rs", include_str!("sources/main.rs.in")), ("Cargo.toml", include_str!("sources/Cargo.toml.in"))],
            Self::Go => &[("main.go", include_str!("sources/main.go")), ("go.mod", "module service\n\ngo 1.24\n")],
            Self::JavaScript => {
                &[("server.ts", include_str!("sources/server.ts")), ("package.json", r#"{"type": "module", "dependencies": {"ws": "8"}}"#)]
            }
            Self::Python => &[("app.py", include_str!("sources/app.py")), ("requirements.txt", "")],
        }
    }
}

impl Call {
    pub fn baseline(self) -> &'static str {
        if matches!(self, Self::Beside(_)) { "without them" } else { "native" }
    }

    fn send(self, address: &str, size: u32) -> Result<String> {
        match self {
            Self::Get(path) | Self::Warm { path, .. } | Self::Cold { path, .. } => get(address, path, size),
            Self::Beside(_) => {
                let mut connection = Connection::open(address)?;
                (0..REQUESTS).map(|_| Ok(connection.get(HOST, "/hello")?.body)).collect()
            }
            Self::Broadcast => exchange(address, size as usize, BROADCASTS),
            Self::Echo => exchange(address, 1, size as usize),
        }
    }
}

fn get(address: &str, path: &str, size: u32) -> Result<String> {
    let answer = Connection::open_with_timeout(address, TIMEOUT)?.get(HOST, &format!("/{path}?n={size}"))?;
    ensure!(answer.status == 200, "/{path} failed with status {}: {:.200}", answer.status, answer.body);
    Ok(answer.body)
}

/// The first socket sends each message, and all sockets wait for it.
fn exchange(address: &str, sockets: usize, messages: usize) -> Result<String> {
    let mut sockets = (0..sockets).map(|_| Socket::open(address, HOST, "/socket")).collect::<Result<Vec<_>>>()?;
    for text in (0..messages).map(|number| format!("message {number} ends")) {
        sockets[0].send(&text)?;
        sockets.iter_mut().try_for_each(|socket| socket.wait_for(&text))?;
    }
    Ok("delivered".to_owned())
}
