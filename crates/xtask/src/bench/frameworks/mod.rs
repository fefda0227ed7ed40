//! Programs on common frameworks: their first request after an idle period, a burst, clients that give up, and CPU time.

mod apps;
mod clients;

use std::{
    collections::BTreeMap,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use harness::{http, processes, statistics::median};

use self::{apps::App, clients::Answers};
use super::{
    javascript,
    language::{self, Native},
    python,
    report::Section,
    server::{Bench, Server},
};
use crate::process;

/// Long enough for sandboxes to end and for code to be unloaded.
const IDLE: Duration = Duration::from_secs(120);

const BURST_SECONDS: u64 = 5;

/// After this much load a service counts as warm, also if its sandboxes start slowly.
const WARM_UP_SECONDS: u64 = 20;

const FLASK_START: App = App::new(&apps::FLASK, "start");
const FLASK_BURST: App = App::new(&apps::FLASK, "burst");

/// In the order of measurement: load comes after the first requests.
const ROWS: [(&str, Row); 11] = [
    ("flask", Row::Start(FLASK_START)),
    ("django", Row::Start(App::new(&apps::DJANGO, "start"))),
    ("fastapi", Row::Start(App::new(&apps::FASTAPI, "start"))),
    ("express", Row::Start(App::new(&apps::EXPRESS, "start"))),
    ("nestjs", Row::Start(App::new(&apps::NESTJS, "start"))),
    ("burst", Row::Burst),
    ("memory", Row::Memory),
    ("burst-plain", Row::PlainBurst),
    ("leaving", Row::Leaving),
    ("go", Row::CpuTime { app: App::new(&apps::GO, "load"), start_native: start_go, goal: "≤ 12" }),
    ("hono", Row::CpuTime { app: App::new(&apps::HONO, "load"), start_native: javascript::start_node_js, goal: "≤ 4.5" }),
];

#[derive(Clone, Copy)]
enum Row {
    Start(App),
    Burst,
    Memory,
    PlainBurst,
    Leaving,
    CpuTime { app: App, start_native: fn(&Path) -> Result<Native>, goal: &'static str },
}

struct Run {
    server: Server,
    rounds: usize,
    seconds: u64,
    /// An app is idle only once, so rows share these results.
    starts_ms: BTreeMap<String, f64>,
    burst: Option<Burst>,
}

#[derive(Clone, Copy)]
struct Burst {
    per_second: f64,
    mebibytes: f64,
}

pub fn has_row(name: &str) -> bool {
    ROWS.iter().any(|(known, _)| *known == name)
}

/// Measures the rows in `only`, or all rows if it is empty.
pub fn measure(bench: &Bench, rounds: usize, seconds: u64, only: &[String]) -> Result<Section> {
    let is_selected = |name: &str| only.is_empty() || only.iter().any(|selected| selected == name);
    let rows: Vec<Row> = ROWS.into_iter().filter(|(name, _)| is_selected(name)).map(|(_, row)| row).collect();
    let mut run = Run { server: bench.start()?, rounds, seconds, starts_ms: BTreeMap::new(), burst: None };
    let apps: BTreeMap<String, App> = rows.iter().flat_map(|row| row.apps()).map(|app| (app.host(), app)).collect();
    apps.values().try_for_each(|app| app.deploy(bench, &run.server))?;
    if rows.iter().any(|row| !matches!(row, Row::Leaving | Row::CpuTime { .. })) {
        eprintln!("bench: leaving the apps idle for {IDLE:?}");
        thread::sleep(IDLE);
    }
    let mut section = Section::new(
        "Programs on frameworks",
        &format!(
            "Small programs on one node, with the manifests of `shoal init --stateless`. First requests and bursts of eight clients follow \
             two idle minutes, and the other figures are medians of {rounds} rounds. A plain start is a first request without `--preload`. \
             Memory is the image plus the anonymous memory that the burst adds, beside gunicorn's proportional set size"
        ),
        &["work", "Shoal", "baseline", "ratio", "goal"],
    );
    for row in rows {
        let cells = run.cells(row)?;
        eprintln!("bench: {}", cells.join(" | "));
        section.row(cells);
    }
    Ok(section)
}

impl Row {
    fn apps(self) -> Vec<App> {
        match self {
            Self::Start(app) => vec![app, app.plain()],
            Self::Burst | Self::Memory | Self::Leaving => vec![FLASK_BURST],
            Self::PlainBurst => vec![FLASK_BURST.plain(), FLASK_START.plain()],
            Self::CpuTime { app, .. } => vec![app],
        }
    }
}

impl Run {
    fn cells(&mut self, row: Row) -> Result<Vec<String>> {
        let cells = |work: &str, [own, baseline]: [f64; 2], baseline_name: &str, goal: &str| {
            let ratio = format!("{:.3}", own / baseline);
            vec![work.to_owned(), format!("{own:.0}"), format!("{baseline:.0} ({baseline_name})"), ratio, goal.to_owned()]
        };
        Ok(match row {
            Row::Start(app) => {
                let figures = [self.start_ms(app)?, self.start_ms(app.plain())?];
                cells(&format!("{}: first request, ms", app.program.title), figures, "plain start", "≤ 0.03")
            }
            Row::Burst => {
                let cold = self.burst()?.per_second;
                self.load(FLASK_BURST, WARM_UP_SECONDS);
                cells("Flask: answers a second in the first 5 s of a burst", [cold, self.throughput(FLASK_BURST)?], "warm", "≥ 0.8")
            }
            Row::Memory => {
                let figures = [self.burst()?.mebibytes, self.gunicorn_mebibytes()?];
                cells("Flask: memory after that burst, MiB", figures, "gunicorn, two workers", "≤ 1")
            }
            Row::PlainBurst => {
                let start_ms = self.start_ms(FLASK_START.plain())?;
                let answers = self.load(FLASK_BURST.plain(), WARM_UP_SECONDS);
                let until_ms = answers.seconds_until(self.throughput(FLASK_BURST.plain())? / 2.0) * 1e3;
                cells("Flask without preloading: until half of the warm throughput, ms", [until_ms, start_ms], "plain start", "≤ 3")
            }
            Row::Leaving => cells("Flask: answers a second while two clients a second give up", self.leaving()?, "without them", "≥ 0.9"),
            Row::CpuTime { app, start_native, goal } => {
                let native = start_native(&app.directory(&self.server))?;
                let figures = language::request_costs(&self.server, &app.host(), &native, self.rounds, self.seconds)?;
                cells(&format!("{}: CPU time of a request, µs", app.program.title), figures, "native", goal)
            }
        })
    }

    fn start_ms(&mut self, app: App) -> Result<f64> {
        let start = Instant::now();
        http::body(&self.server.http, &app.host(), "/")?;
        let elapsed_ms = start.elapsed().as_secs_f64() * 1e3;
        Ok(*self.starts_ms.entry(app.host()).or_insert(elapsed_ms))
    }

    fn burst(&mut self) -> Result<Burst> {
        if let Some(burst) = self.burst {
            return Ok(burst);
        }
        let before = processes::anonymous_bytes(self.server.process.id())?;
        let per_second = self.load(FLASK_BURST, BURST_SECONDS).per_second();
        let mebibytes = (processes::anonymous_bytes(self.server.process.id())?.saturating_sub(before)
            + FLASK_BURST.image_bytes(&self.server)?) as f64
            / f64::from(1 << 20);
        Ok(*self.burst.insert(Burst { per_second, mebibytes }))
    }

    fn gunicorn_mebibytes(&self) -> Result<f64> {
        let gunicorn = python::start_gunicorn(&FLASK_BURST.directory(&self.server), ".", 2)?;
        ensure!(Answers::collect(&gunicorn.address, "localhost", BURST_SECONDS).per_second() > 0.0, "gunicorn answers no request");
        Ok(processes::proportional_mebibytes(processes::descendants(gunicorn.process.id())))
    }

    /// The undisturbed rounds come first: a stall would last into the next round.
    fn leaving(&self) -> Result<[f64; 2]> {
        self.load(FLASK_BURST, WARM_UP_SECONDS);
        let undisturbed = self.throughput(FLASK_BURST)?;
        let round = |_| Answers::collect_while_others_leave(&self.server.http, &FLASK_BURST.host(), self.seconds);
        let disturbed = (0..self.rounds).map(round).collect::<Result<Vec<_>>>()?;
        Ok([median(disturbed.iter().map(Answers::per_second)), undisturbed])
    }

    fn throughput(&self, app: App) -> Result<f64> {
        let per_second = median((0..self.rounds).map(|_| self.load(app, self.seconds).per_second()));
        ensure!(per_second > 0.0, "{} answers no request", app.host());
        Ok(per_second)
    }

    fn load(&self, app: App, seconds: u64) -> Answers {
        Answers::collect(&self.server.http, &app.host(), seconds)
    }
}

fn start_go(project: &Path) -> Result<Native> {
    process::output(Command::new("go").args(["build", "-o", "native"]).env("CGO_ENABLED", "0").current_dir(project))?;
    Native::start(Command::new(project.join("native")).env("ADDRESS", "127.0.0.1:0"))
}
