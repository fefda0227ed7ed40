//! `shoal node`: lists, cordons, drains, removes and autoscales nodes.

use api::v1::NodeAvailability;
use clap::{Args, Subcommand};
use model::kinds::Kind;

use super::{
    autoscale::{self, AutoscaleArgs},
    drain::{self, DrainArgs},
};
use crate::{
    commands::{list_query::ListQuery, listing, output_args::ListOutputArgs},
    failure::{Exit, Outcome},
    input::confirm::require_confirmation,
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "`shoal describe node NAME` shows the details of a node.")]
pub struct NodeArgs {
    #[command(subcommand)]
    what: NodeCommand,
}

impl NodeArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, NodeCommand::List(_))
    }
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// List nodes, as `shoal get nodes` does.
    #[command(visible_alias = "ls")]
    List(ListOutputArgs),
    /// Remove a node: the cluster rejects its certificate from then on, and the node stops its instances when it is
    /// notified.
    #[command(visible_alias = "rm")]
    Remove {
        /// The node.
        name: String,
        /// The node is permanently lost; without this flag a silent node is not removed.
        #[arg(long)]
        lost: bool,
        /// Do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
    /// Keep the instances of a node, but assign no new instances to it.
    Cordon {
        /// The node.
        name: String,
    },
    /// Assign instances to a node again, after `cordon` or `drain`.
    Uncordon {
        /// The node.
        name: String,
    },
    /// Move all instances of a node to other nodes without a failed request, and wait until it is empty; use it before
    /// a long stop or a removal.
    Drain(DrainArgs),
    /// Add machines when instances wait for capacity, and drain and remove machines that are not needed; runs until Ctrl-C.
    Autoscale(AutoscaleArgs),
}

pub async fn run(args: NodeArgs, session: &Session) -> Outcome {
    let (name, lost, yes) = match args.what {
        NodeCommand::Remove { name, lost, yes } => (name, lost, yes),
        NodeCommand::Cordon { name } => return drain::set_availability(&name, NodeAvailability::Cordoned, session).await,
        NodeCommand::Uncordon { name } => return drain::set_availability(&name, NodeAvailability::Active, session).await,
        NodeCommand::Drain(args) => return drain::run(args, session).await,
        NodeCommand::Autoscale(args) => return autoscale::run(args, session).await,
        NodeCommand::List(args) => {
            let query = ListQuery { kind: Kind::Node, name: None, all_namespaces: false, selector: None, shape: args.shape() };
            return args.print(&listing::list(&query, session).await?, "no nodes", session);
        }
    };
    let name = name.strip_prefix("node/").unwrap_or(&name);
    require_confirmation(&session.terminal, yes, &format!("node {name} is not removed"), &removal_question(name, lost))?;
    let answer = session.client().await?.remove_node(name, lost).await?;
    session.terminal.print(format!("node/{}: {}", answer.node, answer.message));
    session.terminal.hint("next: shoal get nodes");
    Ok(Exit::Done)
}

fn removal_question(name: &str, lost: bool) -> String {
    match lost {
        true => format!(
            "Remove node {name}, which is lost? If it is alive, it keeps serving until it is notified, and it can only join again as a new node."
        ),
        false => format!("Remove node {name} with everything on it? It can only join again as a new node."),
    }
}
