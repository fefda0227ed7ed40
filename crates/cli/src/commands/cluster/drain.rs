//! `shoal node drain`, `cordon` and `uncordon`: sets the availability of a node and waits until a drained node is
//! empty.

use std::{collections::BTreeSet, time::Duration};

use api::v1::{AvailabilityRequest, InstancePhase, InstanceView, NodeAvailability, NodeState};
use clap::Args;
use model::id::AppId;
use tokio::time::Instant;

use crate::{
    failure::{Exit, Failure, Outcome},
    output::age::parse_span,
    session::Session,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// The node.
    name: String,
    /// Write and return, without waiting until the node is empty.
    #[arg(long)]
    detach: bool,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_span)]
    timeout: Duration,
}

pub async fn set_availability(name: &str, availability: NodeAvailability, session: &Session) -> Outcome {
    let name = name.strip_prefix("node/").unwrap_or(name);
    let answer = session.client().await?.set_availability(name, &AvailabilityRequest { availability }).await?;
    session.terminal.print(format!("node/{} {}", answer.node, answer.message));
    Ok(Exit::Done)
}

pub async fn run(args: DrainArgs, session: &Session) -> Outcome {
    let name = args.name.strip_prefix("node/").unwrap_or(&args.name);
    set_availability(name, NodeAvailability::Drained, session).await?;
    if args.detach {
        return Ok(Exit::Done);
    }
    let client = session.client().await?;
    let deadline = Instant::now() + args.timeout;
    let nodes = client.nodes().await?.items;
    let all_drained = nodes.iter().all(|node| node.state == NodeState::Absent || node.availability == NodeAvailability::Drained);
    if all_drained {
        session.terminal.hint(format!("every node is drained: the instances of {name} stop and wait for `shoal node uncordon NODE`"));
    }
    let takes_over =
        all_drained || nodes.iter().any(|node| node.state == NodeState::Ready && node.availability == NodeAvailability::Active);
    let mut shown = String::new();
    loop {
        let left = instances_on(name, client.instances(None).await?.items);
        if left.is_empty() {
            session.terminal.print(format!("node/{name} runs no instances"));
            session.terminal.hint(format!("it can be stopped or removed; `shoal node uncordon {name}` assigns instances to it again"));
            return Ok(Exit::Done);
        }
        if !takes_over {
            let message = format!("no other node can take the instances of {name}: they keep running there");
            return Err(Failure::new(Exit::CannotPlace, message, "start another node, or uncordon one"));
        }
        let status = format!("{} left on {name}{}", instance_count(left.len()), first_pending_reason(&left, session).await?);
        if Instant::now() >= deadline {
            session.terminal.print(status);
            return Ok(Exit::TimedOut);
        }
        if status != shown {
            session.terminal.hint(&status);
            shown = status;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn instances_on(name: &str, all: Vec<InstanceView>) -> Vec<InstanceView> {
    all.into_iter().filter(|instance| instance.node == name && instance.phase != InstancePhase::Stopped).collect()
}

fn instance_count(instances: usize) -> String {
    if instances == 1 { "1 instance".to_owned() } else { format!("{instances} instances") }
}

/// The first reason why an app of `left` has an instance that no other node can start.
async fn first_pending_reason(left: &[InstanceView], session: &Session) -> Result<String, Failure> {
    let apps: BTreeSet<AppId> = left.iter().map(|instance| instance.instance.component.app.clone()).collect();
    for app in apps {
        let view = session.client().await?.app(&app).await?;
        if let Some(wait) = view.status.waits.first() {
            return Ok(format!(": {}", wait.sentence()));
        }
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::output::samples;

    #[test]
    fn finds_running_instances_of_a_node() {
        let instance = |id: &str, node: &str, phase: &str| {
            let mut view: Value = samples::instance(id, 1, phase);
            view["node"] = json!(node);
            serde_json::from_value::<InstanceView>(view).expect("valid API JSON")
        };
        let all = vec![
            instance("hello/web.1", "a", "ready"),
            instance("hello/web.2", "b", "ready"),
            instance("hello/web.3", "b", "draining"),
            instance("hello/web.4", "b", "stopped"),
        ];
        let left: Vec<String> = instances_on("b", all).iter().map(|instance| instance.instance.to_string()).collect();
        assert_eq!(left, ["hello/web.2", "hello/web.3"]);
        assert_eq!((instance_count(1), instance_count(2)), ("1 instance".to_owned(), "2 instances".to_owned()));
    }
}
