//! `shoal node drain`, `cordon` and `uncordon`: sets the availability of a node and waits until a drained node is
//! empty.

use std::{collections::BTreeSet, time::Duration};

use api::v1::{AvailabilityRequest, InstancePhase, InstanceUsage, InstanceView, NodeAvailability, NodeState, TopKind, TopQuery};
use clap::Args;
use model::id::AppId;
use tokio::time::Instant;

use crate::{
    failure::{Exit, Failure, Outcome, unless_missing},
    output::age::parse_span,
    session::Session,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The node may be drained because it does not answer.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Instances with open requests that one line names.
const INSTANCES_NAMED_MAX: usize = 5;

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// The node.
    name: String,
    /// Submit the change and return without waiting until the node is empty.
    #[arg(long)]
    detach: bool,
    /// How long to wait. Open streams may hold an instance for 5 minutes after its replacement is ready.
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = parse_span)]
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
    let mut shown = None;
    loop {
        let all = client.instances_on(name).await?;
        let left = instances_on(name, &all);
        if left.is_empty() {
            session.terminal.print(format!("node/{name} runs no instances"));
            session.terminal.hint(format!("it can be stopped or removed; `shoal node uncordon {name}` assigns instances to it again"));
            return Ok(Exit::Done);
        }
        // The others stop without a replacement.
        let needs_replacement = |instance: &&InstanceView| matches!(instance.phase, InstancePhase::Ready | InstancePhase::Unknown);
        if !takes_over && left.iter().any(needs_replacement) {
            let message = format!("no other node can take the instances of {name}: they keep running there");
            return Err(Failure::new(Exit::CannotPlace, message, "start another node, or uncordon one"));
        }
        let reason = first_pending_reason(&left, session).await?;
        let draining: Vec<&InstanceView> = left.iter().copied().filter(|instance| instance.phase == InstancePhase::Draining).collect();
        // Requests are counted only when something else has changed: that asks the node.
        let progress = Some((left.len(), draining.len(), reason.clone()));
        let is_late = Instant::now() >= deadline;
        if progress != shown || is_late {
            let reasons: Vec<String> =
                open_requests(&draining, &usage(name, &draining, session).await?).into_iter().chain(reason).collect();
            let colon = if reasons.is_empty() { "" } else { ": " };
            let status = format!("{} left on {name}{colon}{}", instance_count(left.len()), reasons.join("; "));
            if is_late {
                session.terminal.print(status);
                return Ok(Exit::TimedOut);
            }
            session.terminal.hint(&status);
            shown = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn instances_on<'a>(name: &str, all: &'a [InstanceView]) -> Vec<&'a InstanceView> {
    all.iter().filter(|instance| instance.node == name && instance.phase != InstancePhase::Stopped).collect()
}

/// The load of the instances on `node`, if any is `draining`. It only explains the wait, so a failure to read it ends no drain.
async fn usage(node: &str, draining: &[&InstanceView], session: &Session) -> Result<Vec<InstanceUsage>, Failure> {
    if draining.is_empty() {
        return Ok(Vec::new());
    }
    let (client, query) = (session.client().await?, TopQuery { node: Some(node.to_owned()), ..TopQuery::new(TopKind::Instances, None) });
    let top = tokio::time::timeout(USAGE_WAIT_MAX, client.top(&query)).await;
    Ok(top.ok().and_then(Result::ok).map(|top| top.instances).unwrap_or_default())
}

/// Names the `draining` instances that still have requests.
fn open_requests(draining: &[&InstanceView], usage: &[InstanceUsage]) -> Option<String> {
    let named = |view: &&InstanceView| {
        let same = |used: &&InstanceUsage| used.instance == view.instance && used.revision == view.revision && used.node == view.node;
        match usage.iter().find(same)?.in_flight {
            0 => None,
            1 => Some(format!("{} has 1 open request or stream", view.instance)),
            count => Some(format!("{} has {count} open requests or streams", view.instance)),
        }
    };
    let mut open: Vec<String> = draining.iter().filter_map(named).collect();
    if open.len() > INSTANCES_NAMED_MAX {
        let more = open.split_off(INSTANCES_NAMED_MAX).len();
        open.push(format!("and {more} more"));
    }
    (!open.is_empty()).then(|| format!("{} (terminated after 5 minutes)", open.join(", ")))
}

/// The first instance on another node that a ready one of `left` waits for.
fn unready_replacement(left: &[&InstanceView], all: &[InstanceView]) -> Option<String> {
    let replaces = |other: &InstanceView, view: &InstanceView| {
        view.phase == InstancePhase::Ready && other.node != view.node && other.instance.component == view.instance.component
    };
    let is_unready =
        |other: &&InstanceView| !matches!(other.phase, InstancePhase::Ready | InstancePhase::Draining | InstancePhase::Stopped);
    let other = all.iter().filter(is_unready).find(|other| left.iter().any(|view| replaces(other, view)))?;
    let colon = if other.message.is_empty() { "" } else { ": " };
    Some(format!("{} on {} is not ready yet{colon}{}", other.instance, other.node, other.message))
}

fn instance_count(instances: usize) -> String {
    if instances == 1 { "1 instance".to_owned() } else { format!("{instances} instances") }
}

/// The first reason why an app of `left` has an instance that no other node can start, or else a replacement that is not ready.
async fn first_pending_reason(left: &[&InstanceView], session: &Session) -> Result<Option<String>, Failure> {
    let apps: BTreeSet<AppId> = left.iter().map(|instance| instance.instance.component.app.clone()).collect();
    let mut instances = Vec::new();
    for app in apps {
        let Some(view) = unless_missing(session.client().await?.app(&app).await)? else { continue };
        if let Some(wait) = view.status.waits.first() {
            return Ok(Some(wait.sentence()));
        }
        instances.extend(view.status.instances);
    }
    instances.sort_by(|left, right| (&left.instance, left.revision).cmp(&(&right.instance, right.revision)));
    Ok(unready_replacement(left, &instances))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{mock_server, output::samples};

    fn instance(id: &str, node: &str, phase: &str) -> InstanceView {
        let mut view: Value = samples::instance(id, 1, phase);
        view["node"] = json!(node);
        serde_json::from_value(view).expect("valid API JSON")
    }

    #[test]
    fn names_open_requests_of_draining_instances() {
        let check = |in_flight: &[u32], expected: Option<&str>| {
            let views: Vec<_> = (1..=in_flight.len()).map(|ordinal| instance(&format!("a/b.{ordinal}"), "c", "draining")).collect();
            let used = |(view, in_flight): (&InstanceView, &u32)| {
                let InstanceView { instance, revision, node, since, .. } = view.clone();
                InstanceUsage {
                    instance,
                    revision,
                    node,
                    since,
                    requests: 9,
                    in_flight: *in_flight,
                    capacity: 9,
                    memory_bytes: 0,
                    booked_bytes: None,
                    limit_bytes: None,
                }
            };
            let usage: Vec<_> = views.iter().zip(in_flight).map(used).collect();
            assert_eq!(open_requests(&instances_on("c", &views), &usage).as_deref(), expected);
        };
        check(&[0], None);
        check(&[0, 1, 3], Some("a/b.2 has 1 open request or stream, a/b.3 has 3 open requests or streams (terminated after 5 minutes)"));
    }

    #[test]
    fn names_the_replacement_that_is_not_ready() {
        let check = |here: &str, there: &str, expected: Option<&str>| {
            let replacement = InstanceView { message: "no answer".to_owned(), ..instance("hello/web.2", "b", there) };
            let all = [instance("hello/web.1", "a", here), instance("other/web.1", "b", "starting"), replacement];
            assert_eq!(unready_replacement(&instances_on("a", &all), &all).as_deref(), expected);
        };
        check("ready", "starting", Some("hello/web.2 on b is not ready yet: no answer"));
        check("ready", "ready", None);
        check("draining", "starting", None);
    }

    #[tokio::test]
    async fn an_app_that_is_deleted_during_the_drain_is_skipped() {
        let replacement = json!({"instances": [instance("hello/web.2", "b", "starting")]});
        let session = mock_server::session("/hello", json!(samples::app("hello", replacement)));
        let all = [instance("deleted/web.1", "a", "ready"), instance("hello/web.1", "a", "ready")];
        let reason = first_pending_reason(&instances_on("a", &all), &session).await.expect("the drain continues");
        assert_eq!(reason.as_deref(), Some("hello/web.2 on b is not ready yet"));
    }

    #[test]
    fn finds_running_instances_of_a_node() {
        let all = [
            instance("hello/web.1", "a", "ready"),
            instance("hello/web.2", "b", "ready"),
            instance("hello/web.3", "b", "draining"),
            instance("hello/web.4", "b", "stopped"),
        ];
        let left: Vec<String> = instances_on("b", &all).iter().map(|instance| instance.instance.to_string()).collect();
        assert_eq!(left, ["hello/web.2", "hello/web.3"]);
        assert_eq!((instance_count(1), instance_count(2)), ("1 instance".to_owned(), "2 instances".to_owned()));
    }
}
