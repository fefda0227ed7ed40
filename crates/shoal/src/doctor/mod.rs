//! `shoal doctor`: checks whether this machine and its network are fit for a cluster.

mod checks;
mod measure;

use std::path::PathBuf;

use api::v1::{ClusterView, Finding};
use clap::Args;
use cli::{
    discovery::SYSTEM_DATA_DIRECTORY,
    failure::{Exit, Outcome},
    output::style::{Style, paint},
    session::{self, Session},
};
use serde_json::json;

use self::checks::{CheckResult, Measurements, Profile, Status};
use crate::snapshot::cluster_key::EXPORT_HELP;

#[derive(Debug, Args)]
#[command(after_help = "The disk is measured in --data-dir or SHOAL_DATA_DIR; exit code 1 when something is broken.")]
pub struct DoctorArgs {
    /// The Raft timeouts that disk and network latency are compared with.
    #[arg(long, value_enum, default_value = "lan")]
    profile: Profile,
    /// Print JSON.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

pub async fn run(args: DoctorArgs, session: &Session) -> Outcome {
    let directory =
        session::data_directory(&session.globals).or_else(|| Some(PathBuf::from(SYSTEM_DATA_DIRECTORY)).filter(|path| path.is_dir()));
    let disk = match &directory {
        Some(directory) => {
            session.terminal.live("measuring the disk …");
            let directory = directory.clone();
            tokio::task::spawn_blocking(move || measure::disk(&directory)).await.ok()
        }
        None => None,
    };
    let worker = if let Some(directory) = &directory { measure::worker(directory).await } else { None };
    let mut resolved = session.resolve_cluster()?;
    resolved.addresses.retain(|server| worker.is_none() || !matches!(server, api::client::Server::Socket(_)));
    session.terminal.live("contacting servers …");
    // Without a named server the addresses are guesses, and a missing one is no problem.
    let guessed = !resolved.is_one_cluster && resolved.addresses.len() > 1;
    let servers = measure::servers(&resolved, guessed).await;
    let cluster = measure::cluster(&resolved).await;
    let (members, leads) = match &cluster {
        Some((cluster, leads)) => (measure::members(cluster).await, *leads),
        None => (Vec::new(), true),
    };
    let layout = directory.as_deref().map(measure::layout);
    let nodes = measure::nodes(&resolved).await;
    let measured = Measurements { nodes, worker, disk, layout, system: measure::system(), servers, members, leaderless: !leads };
    let mut lines = checks::evaluate(&measured, args.profile, env!("CARGO_PKG_VERSION"));
    lines.extend(cluster.filter(|_| leads).and_then(|(cluster, _)| check_tolerance(&cluster)));
    if measured.servers.iter().any(|server| server.answer.is_ok()) {
        lines.extend(measure::key_status(&resolved).await.as_ref().map(check_key_export));
        let broken =
            |Finding { subject, message, help }| CheckResult { status: Status::Broken, check: subject, found: message, remedy: help };
        lines.extend(measure::findings(&resolved).await.into_iter().map(broken));
    }
    let terminal = &session.terminal;
    if args.output.is_some() {
        terminal.print(format!("{:#}", json!({ "checks": lines })));
    } else {
        terminal.print(text(&lines, terminal.out_color));
        if measured.disk.is_none() {
            terminal.hint("the disk was not measured; next, on a node: shoal doctor --data-dir DIR");
        }
        if measured.servers.is_empty() && measured.worker.is_none() {
            terminal.hint("no server was checked: none was named, and none answers on this machine");
        }
    }
    Ok(if lines.iter().any(|line| line.status == Status::Broken) { Exit::Error } else { Exit::Done })
}

/// A single server has no line while it works.
fn check_tolerance(cluster: &ClusterView) -> Option<CheckResult> {
    let status = match (cluster.tolerates, cluster.unavailable.is_empty()) {
        _ if cluster.stores_lack_leader => Status::Broken,
        (0, false) => Status::Broken,
        _ if cluster.members.len() == 1 => return None,
        (0, true) | (_, false) => Status::Warning,
        (_, true) => Status::Ok,
    };
    let found = cli::output::cluster::tolerance(cluster);
    Some(CheckResult { status, check: "fault tolerance".to_owned(), found, remedy: String::new() })
}

fn check_key_export(key: &api::key_export::KeyStatus) -> CheckResult {
    let (status, found, remedy) = if key.exported {
        (Status::Ok, "has been exported", "")
    } else {
        (Status::Warning, "has not been exported: if all servers are lost, backups without the key cannot be restored", EXPORT_HELP)
    };
    CheckResult { status, check: "cluster key".to_owned(), found: format!("{} {found}", key.key_id), remedy: remedy.to_owned() }
}

/// One line for each check, with its remedy below.
fn text(lines: &[CheckResult], color: bool) -> String {
    let width = lines.iter().map(|line| line.check.chars().count()).max().unwrap_or(0);
    let one = |line: &CheckResult| {
        let (word, style) = match line.status {
            Status::Ok => ("ok     ", Style::Success),
            Status::Warning => ("warning", Style::Warning),
            Status::Broken => ("broken ", Style::Error),
        };
        let mut text = format!("{}  {:<width$}  {}", paint(color, style, word), line.check, line.found);
        if !line.remedy.is_empty() {
            text.push_str(&format!("\n         = help: {}", line.remedy));
        }
        text
    };
    lines.iter().map(one).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_status_and_remedy_per_check() {
        let line =
            |status, check: &str, remedy: &str| CheckResult { status, check: check.into(), found: "found".into(), remedy: remedy.into() };
        let lines =
            [line(Status::Ok, "disk space", ""), line(Status::Warning, "clock", "set it"), line(Status::Broken, "server", "start it")];
        expect_test::expect![[r#"
            ok       disk space  found
            warning  clock       found
                     = help: set it
            broken   server      found
                     = help: start it"#]]
        .assert_eq(&text(&lines, false));
    }
}
