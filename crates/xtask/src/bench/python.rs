//! A service in Python: from an edit to its first response, and its CPU time beside that on gunicorn.

use std::{fs, path::Path, process::Command};

use anyhow::Result;

use super::{
    language::{Native, Project, Service},
    report::Section,
    server::Bench,
};
use crate::process;

const SERVICE: Service = Service { language: "python", file: "src/app.py", source: include_str!("orders.py") };

/// As many as a new project has sandboxes.
const WORKERS: usize = 4;

/// It prints its port.
const GUNICORN_SETTINGS: &str = r#"
bind = "127.0.0.1:0"
loglevel = "warning"

def when_ready(server):
    print(server.LISTENERS[0].getsockname()[1], flush=True)
"#;

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "A service in Python",
        &format!(
            "A new project with Flask and a JSON list of 2 kB; medians of {rounds} rounds. An edit is built and applied. \
             gunicorn has four workers of its default kind, which close each connection"
        ),
        &["work", "Shoal", "gunicorn", "ratio"],
    );
    let project = Project::new(bench, &SERVICE)?;
    project.measure_edits(&mut section, rounds)?;
    project.measure_requests(&mut section, &start_gunicorn(&project.directory, "src", WORKERS)?, rounds, seconds)?;
    Ok(section)
}

/// Serves `app.py` in the directory `sources` of the project.
pub fn start_gunicorn(project: &Path, sources: &str, workers: usize) -> Result<Native> {
    let environment = project.with_file_name("gunicorn");
    process::output(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
    let install = ["install", "--requirement", "requirements.txt", "gunicorn"];
    process::output(Command::new(environment.join("bin/pip")).args(install).current_dir(project))?;
    let settings = environment.join("settings.py");
    fs::write(&settings, GUNICORN_SETTINGS)?;
    let mut gunicorn = Command::new(environment.join("bin/gunicorn"));
    Native::start(
        gunicorn.arg("--config").arg(settings).arg(format!("--workers={workers}")).arg("app:app").current_dir(project.join(sources)),
    )
}
