//! `cargo xtask starters`: generates the default projects of popular frameworks, deploys them unedited with `shoal init` and
//! `shoal apply --build`, and compares them with a native run.

mod catalog;
mod comparison;

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use harness::{daemon::Daemon, ports, wait};

use self::{
    catalog::{FUNCTIONS, STARTERS, Starter},
    comparison::{Side, Tally},
};
use crate::{
    bench::server::{Bench, Server},
    compatibility, process,
};

const HELP: &str = "usage: cargo xtask starters [NAME…] [--projects DIR] [--keep DIR] [--binary PROGRAM] [--write]

Generates the default project of each framework, deploys it without an edit, and compares its responses and pages with a native run.
It needs curl, Chromium, a current Node.js, python3.14, Go, and Debian's golang-github-gin-gonic-gin-dev and golang-github-labstack-echo-dev.

  --projects DIR    copy DIR/NAME instead of running its generator. Nuxt, Astro, React Router and Hono download their templates
                    from GitHub, and not from a registry
  --keep DIR        work in this new directory, and keep it
  --binary PROGRAM  use this program instead of the debug build
  --write           put the table of all projects into docs/compatibility.md";

const HEAD: &str = "| framework | version | equal responses | equal pages |";

/// A native server may first compile, or migrate its database.
const NATIVE_START_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Options {
    names: Vec<String>,
    projects: Option<PathBuf>,
    keep: Option<PathBuf>,
    binary: Option<PathBuf>,
    writes: bool,
}

pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    if arguments.iter().any(|word| word == "--help") {
        println!("{HELP}\n\nnames: {}", STARTERS.iter().map(|starter| starter.name).collect::<Vec<_>>().join(", "));
        return Ok(());
    }
    let options = parse(arguments)?;
    let shoal = options.binary.clone().map_or_else(|| process::build_debug(root, "shoal"), Ok)?;
    let (bench, temporary) = (Bench { shoal, guests: PathBuf::new() }, tempfile::tempdir()?);
    let work = options.keep.as_deref().unwrap_or(temporary.path());
    fs::create_dir_all(work)?;
    let server = bench.start()?;
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for starter in STARTERS.iter().filter(|starter| options.names.is_empty() || options.names.iter().any(|name| name == starter.name)) {
        eprintln!("starters: {}", starter.name);
        let trial = Trial { starter, bench: &bench, server: &server, work };
        let (cells, is_equal) = trial.run(options.projects.as_deref()).unwrap_or_else(|error| {
            eprintln!("  {error:#}");
            (" | fails | ".to_owned(), false)
        });
        rows.push(format!("| {} | {cells} |", starter.title));
        failed.extend((!is_equal).then_some(starter.name));
    }
    compatibility::report(root, compatibility::STARTERS_PAGE, HEAD, &rows, options.writes)?;
    ensure!(failed.is_empty(), "these projects fail or differ: {}", failed.join(", "));
    Ok(())
}

fn parse(arguments: &[String]) -> Result<Options> {
    let (mut options, mut words) = (Options::default(), arguments.iter());
    while let Some(word) = words.next() {
        let mut path = || -> Result<_> { Ok(Some(std::path::absolute(words.next().with_context(|| format!("{word} needs a path"))?)?)) };
        match word.as_str() {
            "--projects" => options.projects = path()?,
            "--keep" => options.keep = path()?,
            "--binary" => options.binary = path()?,
            "--write" => options.writes = true,
            name if STARTERS.iter().any(|starter| starter.name == name) => options.names.push(word.clone()),
            _ => bail!("`{word}` is neither a flag nor a project; see `cargo xtask starters --help`"),
        }
    }
    ensure!(!options.writes || options.names.is_empty(), "--write needs all projects; remove the names");
    Ok(options)
}

struct Trial<'a> {
    starter: &'a Starter,
    bench: &'a Bench,
    server: &'a Server,
    work: &'a Path,
}

impl Trial<'_> {
    /// The cells of the table, and whether everything was equal.
    fn run(&self, projects: Option<&Path>) -> Result<(String, bool)> {
        let Starter { name, generate, version, native, .. } = *self.starter;
        let project = self.work.join(name);
        match projects.map(|directory| directory.join(name)).filter(|given| given.is_dir()) {
            Some(given) => process::output(Command::new("cp").arg("-R").arg(given).arg(&project))?,
            None => process::output(&mut self.shell(generate, self.work)).context("generating the project")?,
        };
        self.deploy(&project)?;
        let address = ports::free_address();
        let mut command = self.shell(&format!("{}{native}", if native.contains("exec ") { "" } else { "exec env " }), &project);
        command.env("PORT", port_of(&address)).env("NODE_ENV", "production").stdout(Stdio::null());
        let _native = Daemon::spawn(command.stderr(fs::File::create(self.work.join(format!("{name}-native.log")))?))?;
        wait::poll("the native server", NATIVE_START_MAX, Duration::from_millis(100), || Ok(TcpStream::connect(&address).ok()))?;
        let sides = [&self.side("shoal", &self.server.http)?, &self.side("native", &address)?];
        let tallies = [comparison::responses(self.starter, sides)?, comparison::pages(self.starter, sides)?];
        let is_equal = tallies.iter().all(|tally| tally.equal == tally.all);
        if !is_equal {
            eprintln!("{}", self.shoal(&["logs", name, "--tail", "30"], &project)?);
        }
        self.shoal(&["delete", "app", name, "--yes"], &project)?;
        let [responses, pages] = tallies.map(|Tally { equal, all }| if all == 0 { String::new() } else { format!("{equal} of {all}") });
        Ok((format!("{} | {responses} | {pages}", process::output(&mut self.shell(version, &project))?.trim()), is_equal))
    }

    /// Runs the two commands, and the imports of data that `init` suggests.
    fn deploy(&self, project: &Path) -> Result<()> {
        let said = self.shoal(&["init"], project)?;
        self.shoal(&["apply", "--build", "--accept-permissions", "--timeout", "20m"], project)?;
        for arguments in said.lines().filter_map(|line| Some(line.split_once("   shoal volume cp ")?.1)) {
            self.shoal(&["volume", "cp"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>(), project)?;
        }
        Ok(())
    }

    /// Both outputs of the command.
    fn shoal(&self, words: &[&str], project: &Path) -> Result<String> {
        let output = self.bench.command(self.server).args(words).envs(self.go_variables()).current_dir(project).output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "`shoal {}` failed:\n{said}", words.join(" "));
        Ok(said)
    }

    fn shell(&self, script: &str, directory: &Path) -> Command {
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{FUNCTIONS}{script}")).env("NAME", self.starter.name).envs(self.go_variables());
        command.current_dir(directory).stdin(Stdio::null());
        command
    }

    /// Go builds with Debian's packages, without modules.
    fn go_variables(&self) -> [(&str, String); 2] {
        [("GO111MODULE", "off".to_owned()), ("GOPATH", format!("{}/gopath:/usr/share/gocode", self.work.display()))]
    }

    fn side(&self, kind: &str, address: &str) -> Result<Side> {
        let directory = self.work.join(format!("{}-{kind}-client", self.starter.name));
        fs::create_dir(&directory)?;
        Ok(Side { authority: format!("{}.localhost:{}", self.starter.name, port_of(address)), directory })
    }
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}
