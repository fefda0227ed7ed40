//! Describes a node or a member: its roles, resources, instances and events.

use std::fmt::Write as _;

use api::v1::{EventQuery, EventView, InstanceView, MemberView, NodeState, NodeView};
use model::{id::Timestamp, kinds::Kind, placement::Taint};

use super::resources::not_found;
use crate::{
    failure::Failure,
    output::{
        age::age,
        cluster as member_views,
        sanitize::sanitize,
        table::indented,
        views::{self, TableShape, bytes},
    },
    session::Session,
};

const EVENTS_SHOWN_MAX: usize = 10;

/// The server and worker data of one machine.
struct NodeDetails {
    /// Absent for a member that the state no longer lists.
    node: Option<NodeView>,
    /// Absent for a node that is no server.
    member: Option<MemberView>,
    instances: Vec<InstanceView>,
    events: Vec<EventView>,
}

/// # Errors
/// E0402 when no node or member has this name.
pub async fn describe(kind: Kind, name: &str, session: &Session, now: Timestamp) -> Result<String, Failure> {
    let client = session.client().await?;
    let node = client.nodes().await?.items.into_iter().find(|node| node.name == name);
    let member = client.cluster().await?.members.into_iter().find(|member| member.name == name);
    let exists = if kind == Kind::Member { member.is_some() } else { node.is_some() };
    if !exists {
        return Err(not_found(kind, name));
    }
    let instances = client.instances_on(name).await?;
    let mut events = client.events(&EventQuery::default()).await?.items;
    events.retain(|event| event.object == name);
    events.drain(..events.len().saturating_sub(EVENTS_SHOWN_MAX));
    Ok(NodeDetails { node, member, instances, events }.text(name, now))
}

impl NodeDetails {
    fn text(&self, name: &str, now: Timestamp) -> String {
        let mut text = String::new();
        let mut field = |name: &str, value: String| {
            let _ = writeln!(text, "{name:<13}{value}");
        };
        field("Name:", name.to_owned());
        let id = self.node.as_ref().map(|node| node.id).or(self.member.as_ref().map(|member| member.id));
        field("Id:", id.map(|id| id.to_string()).unwrap_or_default());
        field("Server:", self.member.as_ref().map_or_else(|| "no, worker only".to_owned(), server_status));
        if let Some(member) = self.member.as_ref().filter(|member| !member.address.is_empty()) {
            field("Address:", member.address.clone());
        }
        if let Some(node) = &self.node {
            field("Worker:", worker_status(node, now));
            node.fault.iter().for_each(|fault| field("Fault:", sanitize(&format!("{}; {}", fault.message, fault.help))));
            field("Memory:", format!("{} of {} reserved", bytes(node.memory_booked.0), bytes(node.memory.0)));
            field("CPU:", format!("{}m of {}m reserved", node.cpu_booked.0, node.cpu.0));
            let taints: Vec<String> = Taint::among(&node.labels).map(|taint| taint.to_string()).collect();
            if !taints.is_empty() {
                field("Taints:", sanitize(&taints.join(", ")).to_string());
            }
        }
        let shape = TableShape { wide: true, namespaces: true, now };
        if !self.instances.is_empty() {
            let _ = write!(text, "\nInstances:\n{}\n", indented(&views::instances(&self.instances, &[], shape).render(None)));
        }
        if !self.events.is_empty() {
            let _ = write!(text, "\nEvents:\n{}\n", indented(&views::events(&self.events, TableShape::plain(now)).render(None)));
        }
        text.truncate(text.trim_end().len());
        text
    }
}

/// The role of the member in the Raft group, such as `voter, leads`.
fn server_status(member: &MemberView) -> String {
    let mut parts = vec![member_views::member_role(member.role).to_owned()];
    if member.leader {
        parts.push("leads".to_owned());
    }
    parts.extend(member.behind.filter(|_| !member.leader).map(|entries| format!("{entries} entries behind")));
    parts.extend(
        member.heard.filter(|_| !member.leader).map(|ago| format!("last contact {} ago", member_views::heard_text(ago.duration()))),
    );
    parts.join(", ")
}

fn worker_status(node: &NodeView, now: Timestamp) -> String {
    let reported = node.last_report_at.map(|at| age(at.0, now));
    match (node.state, reported) {
        (NodeState::Ready, _) => node.worker_pid.map_or_else(|| "ready".to_owned(), |pid| format!("ready, process {pid}")),
        (NodeState::Silent, Some(ago)) => format!("silent, last report {ago} ago; its instances may still serve"),
        (NodeState::Silent, None) => "silent, no report since this server started".to_owned(),
        (NodeState::Unknown, _) => "unknown, no report to this server yet".to_owned(),
        (NodeState::Absent, _) => "none".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn describes_node_with_instances_and_events() {
        let node = json!({"id": 5, "name": "b", "state": "silent", "lastReportAt": "2026-01-01T00:00:00.000Z", "memory": 4_294_967_296_u64,
            "memoryBooked": 268_435_456, "cpu": 2_000, "cpuBooked": 100, "instances": 1});
        let member =
            json!({"id": 5, "name": "b", "role": "voter", "leader": false, "address": "10.0.0.2:7071", "behind": 12, "heard": 61_000});
        let event =
            json!({"sequence": 4, "at": "2026-01-01T00:00:05.000Z", "kind": "NodeJoined", "object": "b", "message": "joined as node-5"});
        let machine = NodeDetails {
            node: serde_json::from_value(node).expect("valid API JSON"),
            member: serde_json::from_value(member).expect("valid API JSON"),
            instances: vec![serde_json::from_value(samples::instance("hello/web.2", 1, "unknown")).expect("valid API JSON")],
            events: vec![serde_json::from_value(event).expect("valid API JSON")],
        };
        let now = "2026-01-01T00:01:05.000Z".parse::<api::time::Time>().expect("a time").0;
        expect![[r#"
            Name:        b
            Id:          node-5
            Server:      voter, 12 entries behind, last contact 1m1s ago
            Address:     10.0.0.2:7071
            Worker:      silent, last report 1m5s ago; its instances may still serve
            Memory:      256Mi of 4Gi reserved
            CPU:         100m of 2000m reserved

            Instances:
              NAMESPACE   NAME          STATUS    REVISION   NODE   AGE   MESSAGE
              default     hello/web.2   unknown   r1         one    55s   -

            Events:
              AGE   KIND         OBJECT   MESSAGE
              1m    NodeJoined   b        joined as node-5"#]]
        .assert_eq(&machine.text("b", now));
        let worker = NodeDetails { member: None, instances: Vec::new(), events: Vec::new(), ..machine };
        assert!(worker.text("b", now).contains("Server:      no, worker only\nWorker:"), "{}", worker.text("b", now));
    }
}
