//! `shoal member`: lists and removes servers, and moves votes and leadership.

use api::v1::{ClusterView, MemberRole, TransferRequest};
use clap::{Args, Subcommand};
use model::{Code, problem::Problem};
use serde_json::json;

use crate::{
    commands::output_args::ListOutputArgs,
    failure::{Exit, Failure, Outcome},
    input::confirm::require_confirmation,
    output::{
        cluster as views,
        format::{Format, Listing, values},
        style::Style,
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct MemberArgs {
    #[command(subcommand)]
    what: MemberCommand,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// List voters, learners, the leader, replication lag and fault tolerance.
    #[command(visible_alias = "ls")]
    List(ListOutputArgs),
    /// Make a learner a voter; otherwise this happens automatically.
    Promote {
        /// The member's node.
        name: String,
    },
    /// Make a voter a learner; if there are only three voters, another server is promoted in its place.
    Demote {
        /// The member's node.
        name: String,
    },
    /// Reassign voters so that the cluster survives the loss of a region or a zone; voters in other regions slow every write.
    Spread,
    /// Remove a server and everything that runs on it from the cluster.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member's node.
        name: String,
        /// The server is permanently lost; without this flag a silent server is not removed.
        #[arg(long)]
        lost: bool,
        /// Do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
    /// Make another member the leader, also of the Stores, Queues and Volumes.
    Transfer {
        /// The new leader [default: the member with the least lag].
        name: Option<String>,
    },
}

impl MemberArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, MemberCommand::List(_))
    }
}

pub async fn run(args: MemberArgs, session: &Session) -> Outcome {
    let client = session.client().await?;
    let answer = match args.what {
        MemberCommand::List(args) => return list(&args, session).await,
        MemberCommand::Promote { name } => client.promote_member(strip_kind(&name)).await?,
        MemberCommand::Demote { name } => client.demote_member(strip_kind(&name)).await?,
        MemberCommand::Spread => {
            session.terminal.print(client.spread_votes().await?.message);
            session.terminal.hint("next: shoal member list");
            return Ok(Exit::Done);
        }
        MemberCommand::Remove { name, lost, yes } => {
            let name = strip_kind(&name);
            let question = removal_question(&client.cluster().await?, name, lost)?;
            require_confirmation(&session.terminal, yes, &format!("member {name} is not removed"), &question)?;
            client.remove_member(name, lost).await?
        }
        MemberCommand::Transfer { name } => {
            client.transfer_leadership(&TransferRequest { to: name.map(|name| strip_kind(&name).to_owned()) }).await?
        }
    };
    session.terminal.print(format!("member/{}: {}", answer.node, answer.message));
    session.terminal.hint("next: shoal member list");
    Ok(Exit::Done)
}

async fn list(args: &ListOutputArgs, session: &Session) -> Outcome {
    let cluster = session.client().await?.cluster().await?;
    match args.format() {
        // JSON and YAML contain the whole answer, with the cluster id, the authority and the fault tolerance.
        Format::Json => session.terminal.print(format!("{:#}", json!(cluster))),
        Format::Yaml => session.terminal.print(crate::output::yaml::to_yaml(&json!(cluster))),
        _ => {
            args.print(&listing(&cluster, args.shape()), "no members", session)?;
            let style = if cluster.tolerates == 0 { Style::Warning } else { Style::Success };
            session.terminal.hint(session.terminal.err(style, &views::tolerance(&cluster)));
            if let Some(text) = views::survival(&cluster) {
                session.terminal.hint(text);
            }
        }
    }
    Ok(Exit::Done)
}

pub fn listing(cluster: &ClusterView, shape: crate::output::views::TableShape) -> Listing {
    let names = cluster.members.iter().map(|member| format!("member/{}", member.name)).collect();
    Listing { table: views::members(&cluster.members, shape), objects: values(&cluster.members), names, single: false }
}

/// The confirmation question before `name` is removed.
fn removal_question(cluster: &ClusterView, name: &str, lost: bool) -> Result<String, Failure> {
    let Some(member) = cluster.members.iter().find(|member| member.name == name) else {
        let problem = Problem::new(Code::E0402, format!("member `{name}` does not exist"));
        return Err(Failure::from_problem(problem.help("`shoal member list` lists the members")));
    };
    let voters = cluster.members.iter().filter(|member| member.role == MemberRole::Voter).count();
    let left = if member.role == MemberRole::Voter { voters - 1 } else { voters };
    let more = match (member.leader, lost) {
        (true, _) => " It is the leader: leadership is transferred first.",
        (false, true) => " If it is alive, it keeps serving until it is notified.",
        (false, false) => "",
    };
    Ok(format!(
        "Remove member {name}, a {}, and everything that runs on it?{more} {left} voters remain, of which {} may fail. \
         It can come back only as a new node.",
        views::member_role(member.role),
        views::tolerated_losses(left)
    ))
}

fn strip_kind(name: &str) -> &str {
    name.strip_prefix("member/").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterView {
        let member = |id: u64, name: &str, role: &str| json!({"id": id, "name": name, "role": role, "leader": id == 1, "address": format!("10.0.0.{id}:7071")});
        serde_json::from_value(json!({"id": "c", "authority": "a", "leader": "one", "term": 3, "index": 9, "tolerates": 1,
            "members": [member(1, "one", "voter"), member(2, "two", "voter"), member(3, "three", "voter"), member(4, "four", "learner")]}))
        .expect("valid API JSON")
    }

    #[test]
    fn removal_question_states_remaining_voters() {
        let check = |name: &str, expected: &str| assert_eq!(removal_question(&cluster(), name, false).expect("a member"), expected);
        check(
            "one",
            "Remove member one, a voter, and everything that runs on it? It is the leader: leadership is transferred first. 2 voters remain, of which 0 may fail. It can come back only as a new node.",
        );
        check(
            "two",
            "Remove member two, a voter, and everything that runs on it? 2 voters remain, of which 0 may fail. It can come back only as a new node.",
        );
        check(
            "four",
            "Remove member four, a learner, and everything that runs on it? 3 voters remain, of which 1 may fail. It can come back only as a new node.",
        );
        let lost = removal_question(&cluster(), "two", true).expect("a member");
        assert!(lost.contains("? If it is alive, it keeps serving until it is notified. 2 voters"), "{lost}");
        assert_eq!(removal_question(&cluster(), "five", false).expect_err("no such member").exit, Exit::NotFound);
    }

    #[test]
    fn says_which_loss_is_survived() {
        let survival = |regions: [&str; 4], fatal_regions: &[&str], fatal_zones: &[&str], can_spread: bool| {
            let view = json!({"fatalRegions": fatal_regions, "fatalZones": fatal_zones, "canSpread": can_spread});
            let mut cluster = ClusterView { survival: serde_json::from_value(view).expect("valid API JSON"), ..cluster() };
            cluster.members.iter_mut().zip(regions).for_each(|(member, region)| member.region = region.to_owned());
            views::survival(&cluster).expect("a sentence")
        };
        assert_eq!(views::survival(&cluster()), None);
        assert_eq!(survival(["eu", "us", "ap", "eu"], &[], &[], false), "survives the loss of any one region");
        assert_eq!(survival(["eu"; 4], &["eu"], &[], false), "survives the loss of any one zone");
        assert_eq!(survival(["eu"; 4], &["eu"], &["a"], true), "does not survive the loss of zone a; next: shoal member spread");
        let lone = survival(["eu", "eu", "eu", "us"], &["eu"], &[""], false);
        assert_eq!(lone, "does not survive the loss of region eu; that requires working servers in three regions");
    }

    #[test]
    fn describes_fault_tolerance() {
        let tolerance = |tolerates| views::tolerance(&ClusterView { tolerates, ..cluster() });
        assert_eq!(
            tolerance(0),
            "cannot tolerate the loss of another member: wait for new servers, and restart silent members or remove them with --lost"
        );
        let degraded = views::tolerance(&ClusterView { unavailable: vec!["two".to_owned()], ..cluster() });
        assert!(degraded.starts_with("tolerates the loss of 1 member; not replicating: two."), "{degraded}");
        let mut growing = ClusterView { tolerates: 0, ..cluster() };
        growing.members[1..].iter_mut().for_each(|member| member.role = MemberRole::Learner);
        assert!(views::tolerance(&growing).ends_with("wait until the learners have caught up and vote"));
        let mut alone = ClusterView { tolerates: 0, ..cluster() };
        alone.members.truncate(1);
        assert_eq!(views::tolerance(&alone), "cannot tolerate the loss of any member; next: shoal join-token create server");
        let mut closed = ClusterView { tolerates: 0, ..cluster() };
        closed.members.iter_mut().for_each(|member| member.address.clear());
        let message = views::tolerance(&closed);
        assert!(message.contains("`shoal server`") && !message.contains("join-token"), "{message}");
        let lost = views::tolerance(&ClusterView { leader: None, tolerates: 0, ..cluster() });
        assert!(lost.starts_with("there is no leader") && lost.contains("shoal recover"), "{lost}");
        assert_eq!((tolerance(1).as_str(), tolerance(2).as_str()), ("tolerates the loss of 1 member", "tolerates the loss of 2 members"));
    }
}
