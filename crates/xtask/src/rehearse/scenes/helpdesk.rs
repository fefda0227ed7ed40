//! sample-apps/helpdesk, as its README says.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use harness::{http::Connection, postgres::Postgres};

use super::machines;
use crate::{
    process,
    rehearse::{
        network::LAPTOP_ADDRESS,
        request::TIMEOUT,
        stage::Stage,
        wait::{self, PATIENCE},
    },
};

const HOST: &str = "helpdesk.localhost";
const LOGIN: &str = "email=ada@example.com&password=correct+horse";

/// Puts the built sample into `directory`. The machines of the rehearsal reach no registry.
pub fn build(program: &Path, directory: &Path) -> Result<()> {
    process::run(Command::new("cp").arg("-R").arg(process::root().join("sample-apps/helpdesk")).arg(directory))?;
    process::output(Command::new(program).args(["build", "-f", "migrate.yaml", "-f", "app.yaml"]).current_dir(directory.join("helpdesk")))
        .map(drop)
}

pub fn play(stage: &mut Stage) -> Result<()> {
    let mut postgres = Postgres::create(LAPTOP_ADDRESS)?;
    postgres.start()?;
    stage.laptop.pipe(&postgres.url(), "secret set helpdesk url")?;
    for file in ["migrate", "app"] {
        stage.laptop.run(&format!("apply -f ../helpdesk/{file}.yaml --var database={LAPTOP_ADDRESS}:5432 --accept-permissions"))?;
    }
    log_in(stage, &format!("{LOGIN}&new=yes"), 303)?;
    log_in(stage, &format!("{LOGIN}-wrong"), 401)?;
    machines::drain(stage)?;
    log_in(stage, LOGIN, 303)?;
    postgres.crash();
    postgres.start()?;
    wait::until(PATIENCE, || log_in(stage, LOGIN, 303))?;
    ["app helpdesk", "job helpdesk-migrate", "secret helpdesk"]
        .iter()
        .try_for_each(|object| stage.laptop.run(&format!("delete {object} --yes")).map(drop))
}

/// Through every gateway.
fn log_in(stage: &Stage, form: &str, status: u16) -> Result<()> {
    let headers = [("Content-Type", "application/x-www-form-urlencoded"), ("Origin", &format!("http://{HOST}"))];
    for server in &stage.servers {
        let answer = Connection::open_with_timeout(&server.gateway(), TIMEOUT)?.post(HOST, "/login", &headers, form)?;
        ensure!(answer.status == status, "a login through {} got {}, and not {status}: {}", server.name, answer.status, answer.body);
    }
    Ok(())
}
