//! `shoal ca`: shows and rotates the authority that signs the nodes' certificates.

use api::{
    peer::RotationPhase,
    v1::{AuthorityView, HolderView, JoinRole},
};
use clap::{Args, Subcommand};
use model::id::Timestamp;

use crate::{
    commands::output_args::ObjectOutputArgs,
    failure::{Exit, Outcome},
    input::confirm::require_confirmation,
    output::age,
    session::Session,
};

const NODES_LISTED_MAX: usize = 8;

#[derive(Debug, Args)]
pub struct CaArgs {
    #[command(subcommand)]
    what: CaCommand,
}

impl CaArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, CaCommand::Show(_))
    }
}

#[derive(Debug, Subcommand)]
enum CaCommand {
    /// Show the digest, the expiry and the progress of a rotation.
    Show(ObjectOutputArgs),
    /// Replace the cluster's certificate authority (CA) without downtime.
    #[command(after_help = "First all nodes trust the new CA, then it signs their certificates, then the old CA is rejected. A node that \
                            is offline meanwhile recovers automatically; join tokens and saved contexts stay valid. `shoal ca show` shows the progress.")]
    Rotate {
        /// Do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
}

pub async fn run(args: CaArgs, session: &Session) -> Outcome {
    match args.what {
        CaCommand::Show(args) => {
            let view = session.client().await?.authority().await?;
            session.terminal.print(args.text(&view, &view.digest, authority_text(&view, age::now())));
        }
        CaCommand::Rotate { yes } => {
            require_confirmation(&session.terminal, yes, "the CA is not rotated", ROTATE_QUESTION)?;
            let view = session.client().await?.rotate_authority().await?;
            let next = view.rotation.as_ref().map_or(view.digest.as_str(), |rotation| rotation.next.as_str());
            session.terminal.print(format!("CA: rotation to {next} started"));
            session.terminal.hint("next: shoal ca show");
        }
    }
    Ok(Exit::Done)
}

const ROTATE_QUESTION: &str =
    "Replace the CA? Every node gets a new certificate within seconds and nothing stops; the old key is destroyed.";

/// The text of `shoal ca show` without `-o`.
fn authority_text(view: &AuthorityView, now: Timestamp) -> String {
    let ends = view.not_after.to_string();
    let day = ends.split_once('T').map_or(ends.as_str(), |(day, _)| day);
    let mut lines = vec![format!("digest    {}", view.digest), format!("ends      {day}")];
    if let Some(rotation) = &view.rotation {
        let (phase, does) = match rotation.phase {
            RotationPhase::Learning => ("learning", "trust the new CA"),
            RotationPhase::Renewing => ("renewing", "renew their certificates"),
        };
        lines.push(format!("next      {}", rotation.next));
        lines.push(format!("rotation  {phase}, requested by {} {} ago", rotation.by, age::age(rotation.since.0, now)));
        if !rotation.waits_for.is_empty() {
            lines.push(format!("waits     for {} to {does}", node_list(&rotation.waits_for)));
        }
    }
    if !view.behind.is_empty() {
        lines.push(format!("behind    {}: offline during the last rotation, with certificates of an old CA", node_list(&view.behind)));
    }
    for retired in &view.retired {
        lines.push(format!("replaced  {} {} ago", retired.digest, age::age(retired.at.0, now)));
    }
    lines.join("\n")
}

/// Formats `a (server, worker), b (worker) and 3 more`.
fn node_list(holders: &[HolderView]) -> String {
    let mut nodes: Vec<(&str, Vec<&str>)> = Vec::new();
    for holder in holders {
        let role = match holder.role {
            JoinRole::Server => "server",
            JoinRole::Worker => "worker",
        };
        match nodes.last_mut().filter(|(node, _)| *node == holder.node) {
            Some((_, roles)) => roles.push(role),
            None => nodes.push((&holder.node, vec![role])),
        }
    }
    let more = nodes.len().saturating_sub(NODES_LISTED_MAX);
    let names: Vec<String> = nodes.iter().take(NODES_LISTED_MAX).map(|(node, roles)| format!("{node} ({})", roles.join(", "))).collect();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{more}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    fn view(more: serde_json::Value) -> AuthorityView {
        let mut whole = json!({"digest": "old", "notAfter": "2036-11-18T12:00:00Z"});
        let fields = more.as_object().expect("fields").clone();
        whole.as_object_mut().expect("fields").extend(fields);
        serde_json::from_value(whole).expect("valid API JSON")
    }

    #[test]
    fn formats_authority_with_rotation_progress() {
        let at = "2026-11-21T20:00:00Z".parse::<jiff::Timestamp>().expect("a time");
        let now = Timestamp(u64::try_from(at.as_millisecond()).expect("after 1970") + 5_000);
        let holder = |id: u64, node: &str, role: &str| json!({"id": id, "node": node, "role": role});
        expect![[r#"
            digest    old
            ends      2036-11-18"#]]
        .assert_eq(&authority_text(&view(json!({})), now));
        let waits: Vec<_> = [holder(1, "a", "server"), holder(1, "a", "worker"), holder(7, "b", "worker")].into();
        let rotation = json!({"by": "ana@laptop", "since": "2026-11-21T20:00:00Z", "phase": "renewing", "next": "new", "waitsFor": waits});
        expect![[r#"
            digest    old
            ends      2036-11-18
            next      new
            rotation  renewing, requested by ana@laptop 5s ago
            waits     for a (server, worker), b (worker) to renew their certificates"#]]
        .assert_eq(&authority_text(&view(json!({"rotation": rotation})), now));
        let many: Vec<_> = (1..12).map(|id| holder(id, &format!("n{id}"), "worker")).collect();
        let retired = json!([{"digest": "older", "at": "2026-11-21T20:00:00Z"}]);
        expect![[r#"
            digest    old
            ends      2036-11-18
            behind    n1 (worker), n2 (worker), n3 (worker), n4 (worker), n5 (worker), n6 (worker), n7 (worker), n8 (worker) and 3 more: offline during the last rotation, with certificates of an old CA
            replaced  older 5s ago"#]]
        .assert_eq(&authority_text(&view(json!({"behind": many, "retired": retired})), now));
    }
}
