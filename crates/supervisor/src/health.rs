//! The health of a node's children while it starts, and what follows for the node: ready, degraded or failed. Pure.
//!
//! An existing member serves with the children that work: a control plane that cannot read its log does not stop the
//! gateway, and the other way round.

use super::{
    child::ChildRole,
    limits::STARTS_MAX,
    options::{NodeKind, ReadyInfo},
    start_error::StartError,
};

/// The health of the children of one node.
#[derive(Debug, Clone)]
pub struct NodeHealth {
    /// Absent on a worker-only node.
    control_plane: Option<ChildHealth>,
    /// Absent on a node without a worker.
    worker: Option<ChildHealth>,
    policy: StartPolicy,
}

/// When a start fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPolicy {
    /// With the first failed child: a new node shows its errors at once.
    FailFast,
    /// When no child serves: an existing node may run degraded.
    AllowDegraded,
}

/// The health of one child.
#[derive(Debug, Clone, Default)]
struct ChildHealth {
    serves: bool,
    /// Exits since it last served.
    ends: u32,
    /// The status of the last exit.
    status: String,
    /// It exceeded the start timeout.
    late: bool,
}

/// The status of the node.
#[derive(Debug)]
pub enum HealthStatus {
    /// A child may still become ready.
    Starting,
    /// All children serve.
    Ready,
    /// Some children serve; the reasons for the others.
    Degraded(String),
    /// The start has failed.
    Failed(StartError),
}

impl NodeHealth {
    /// No child has reported yet.
    pub fn new(kind: NodeKind, policy: StartPolicy) -> Self {
        let child = |present: bool| present.then(ChildHealth::default);
        Self { control_plane: child(kind.has_control_plane()), worker: child(kind.has_worker()), policy }
    }

    fn child(&mut self, role: ChildRole) -> Option<&mut ChildHealth> {
        match role {
            ChildRole::ControlPlane => self.control_plane.as_mut(),
            ChildRole::Worker => self.worker.as_mut(),
        }
    }

    /// A child serves.
    pub fn set_serving(&mut self, role: ChildRole) {
        if let Some(child) = self.child(role) {
            child.serves = true;
        }
    }

    /// A child has exited and is restarted.
    pub fn set_ended(&mut self, role: ChildRole, status: String) {
        if let Some(child) = self.child(role) {
            *child = ChildHealth { serves: false, ends: child.ends.saturating_add(1), status, late: child.late };
        }
    }

    /// The start timeout is over.
    pub fn set_late(&mut self) {
        for child in self.control_plane.iter_mut().chain(self.worker.iter_mut()) {
            child.late = true;
        }
    }

    /// Whether the node has a child `role` that does not serve.
    pub fn is_missing(&self, role: ChildRole) -> bool {
        let child = match role {
            ChildRole::ControlPlane => &self.control_plane,
            ChildRole::Worker => &self.worker,
        };
        child.as_ref().is_some_and(|child| !child.serves)
    }

    /// The status of the node now.
    pub fn status(&self, waited_seconds: u64) -> HealthStatus {
        let present = || {
            [(ChildRole::ControlPlane, &self.control_plane), (ChildRole::Worker, &self.worker)]
                .into_iter()
                .filter_map(|(role, child)| Some((role, child.as_ref()?)))
        };
        let missing: Vec<_> = present().filter(|(_, child)| !child.serves).collect();
        let Some((role, first)) = missing.iter().find(|(_, child)| child.has_failed()).or(missing.first()) else {
            return HealthStatus::Ready;
        };
        let error = || match first.has_failed() {
            true => StartError::ChildFails { role: role.noun(), times: first.ends, status: first.status.clone() },
            false => StartError::NotReady { what: role.noun(), waited_seconds },
        };
        let hopeless = |child: &ChildHealth| child.has_failed() || child.late;
        match self.policy {
            StartPolicy::FailFast if missing.iter().any(|(_, child)| hopeless(child)) => HealthStatus::Failed(error()),
            StartPolicy::AllowDegraded if missing.iter().all(|(_, child)| hopeless(child)) && present().any(|(_, child)| child.serves) => {
                HealthStatus::Degraded(missing.iter().map(|(role, child)| child.missing_reason(*role)).collect::<Vec<_>>().join("; "))
            }
            // No child serves, so giving up stops no traffic. A late child may be reading a long log.
            StartPolicy::AllowDegraded if missing.iter().all(|(_, child)| child.has_failed()) => HealthStatus::Failed(error()),
            StartPolicy::FailFast | StartPolicy::AllowDegraded => HealthStatus::Starting,
        }
    }

    /// The part of `ready` that belongs to serving children.
    pub fn serving_addresses(&self, ready: ReadyInfo) -> ReadyInfo {
        let decides = !self.is_missing(ChildRole::ControlPlane);
        let works = !self.is_missing(ChildRole::Worker);
        let if_decides = |address: Option<String>| address.filter(|_| decides);
        let if_works = |address: Option<String>| address.filter(|_| works);
        // The control plane serves the metrics of a server, the worker those of a worker-only node.
        let has_metrics = if self.control_plane.is_some() { decides } else { works };
        ReadyInfo {
            api: if_decides(ready.api),
            peer: if_decides(ready.peer),
            api_socket: ready.api_socket.filter(|_| decides),
            http: if_works(ready.http),
            https: if_works(ready.https),
            mesh: if_works(ready.mesh),
            metrics: ready.metrics.filter(|_| has_metrics),
            ..ready
        }
    }
}

impl ChildHealth {
    fn has_failed(&self) -> bool {
        !self.serves && self.ends >= STARTS_MAX
    }

    fn missing_reason(&self, role: ChildRole) -> String {
        match self.ends {
            0 => format!("no {role}: it does not answer yet"),
            ends => format!("no {role}: it exited {ends} times, the last time with {}", self.status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status as text.
    fn word(health: &NodeHealth) -> String {
        match health.status(120) {
            HealthStatus::Starting => "wait".to_owned(),
            HealthStatus::Ready => "whole".to_owned(),
            HealthStatus::Degraded(why) => format!("in part: {why}"),
            HealthStatus::Failed(error) => format!("never: {error}"),
        }
    }

    fn crash(health: &mut NodeHealth, role: ChildRole) {
        (0..STARTS_MAX).for_each(|_| health.set_ended(role, "exit status: 1".into()));
    }

    #[test]
    fn failed_child_leaves_node_degraded() {
        for (broken, whole, why) in
            [(ChildRole::ControlPlane, ChildRole::Worker, "control plane"), (ChildRole::Worker, ChildRole::ControlPlane, "worker")]
        {
            let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::AllowDegraded);
            crash(&mut health, broken);
            assert_eq!(word(&health), "wait", "the other child may still become ready");
            health.set_serving(whole);
            assert_eq!(word(&health), format!("in part: no {why}: it exited 5 times, the last time with exit status: 1"));
            health.set_serving(broken);
            assert_eq!(word(&health), "whole");
        }
    }

    #[test]
    fn new_node_fails_with_first_failed_child() {
        let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::FailFast);
        health.set_serving(ChildRole::Worker);
        assert_eq!(word(&health), "wait");
        crash(&mut health, ChildRole::ControlPlane);
        assert_eq!(word(&health), "never: the control plane exited 5 times before it was ready, the last time with exit status: 1");
        let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::FailFast);
        health.set_serving(ChildRole::Worker);
        health.set_late();
        assert_eq!(word(&health), "never: the node was not ready within 120 s: control plane did not answer");
    }

    #[test]
    fn existing_node_fails_only_when_all_children_fail() {
        let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::AllowDegraded);
        crash(&mut health, ChildRole::Worker);
        health.set_late();
        assert_eq!(word(&health), "wait", "reading a long log has no timeout");
        crash(&mut health, ChildRole::ControlPlane);
        assert!(word(&health).starts_with("never: the control plane exited 5 times"), "{}", word(&health));
        let mut health = NodeHealth::new(NodeKind::Worker, StartPolicy::AllowDegraded);
        crash(&mut health, ChildRole::Worker);
        assert!(word(&health).starts_with("never: the worker exited 5 times"), "{}", word(&health));
    }

    #[test]
    fn late_child_leaves_node_degraded() {
        let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::AllowDegraded);
        health.set_serving(ChildRole::Worker);
        assert_eq!(word(&health), "wait");
        health.set_late();
        assert_eq!(word(&health), "in part: no control plane: it does not answer yet");
    }

    #[test]
    fn ready_info_has_only_serving_addresses() {
        let ready = ReadyInfo {
            api: Some("http://a".into()),
            http: Some("http://b".into()),
            metrics: Some("http://c/metrics".into()),
            peer: Some("d:1".into()),
            mesh: Some("e:1".into()),
            ..ReadyInfo::default()
        };
        let mut health = NodeHealth::new(NodeKind::Both, StartPolicy::AllowDegraded);
        health.set_serving(ChildRole::Worker);
        let serving = health.serving_addresses(ready.clone());
        assert_eq!((serving.api, serving.peer, serving.metrics), (None, None, None));
        assert_eq!((serving.http, serving.mesh), (ready.http.clone(), ready.mesh.clone()));
        health.set_serving(ChildRole::ControlPlane);
        assert_eq!(health.serving_addresses(ready.clone()), ready);
    }
}
