//! Views of apps, their instances and revisions.

use std::collections::BTreeMap;

use model::{
    app::Metadata,
    id::{AppId, Digest, Generation, Index, InstanceId, Name, PlacementId, RevisionNumber},
    object::Limits,
    scale::Scale,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{change::Change, health::Health, job::JobStatus, release::ReleaseView, wait::WaitCause};
use crate::{node::Wanted, time::Time};

/// An app: its spec and status. Can be applied again without `status`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppView {
    /// `shoal.dev/v1`.
    pub api_version: String,
    /// `App` or `Job`.
    pub kind: String,
    /// Name, labels and annotations. `resourceVersion` is the log index of the last change.
    #[schema(schema_with = crate::schema::metadata)]
    pub metadata: Metadata,
    /// The canonical spec. `scale` of a component is the number of instances, for compatibility with all clients.
    #[schema(value_type = Object)]
    pub spec: serde_json::Value,
    /// The complete scale of each component. On apply it replaces the one in `spec`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub scale: BTreeMap<Name, Scale>,
    /// Defaults of the namespace for components without these settings.
    #[serde(default, skip_serializing_if = "Limits::is_empty")]
    #[schema(value_type = Object)]
    pub limits: Limits,
    /// The current status.
    pub status: AppStatus,
}

impl AppView {
    /// The app's id.
    pub fn id(&self) -> AppId {
        AppId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }

    /// The spec with the complete scale of each component.
    pub fn spec_with_scale(&self) -> serde_json::Value {
        let mut spec = self.spec.clone();
        put_scale(&mut spec, &serde_json::json!(self.scale));
        spec
    }
}

/// Inserts `scale`, by component, into `spec`.
pub fn put_scale(spec: &mut serde_json::Value, scale: &serde_json::Value) {
    for (name, scale) in scale.as_object().into_iter().flatten() {
        let component = spec.get_mut("components").and_then(|components| components.get_mut(name));
        if let Some(component) = component.and_then(serde_json::Value::as_object_mut) {
            component.insert("scale".to_owned(), scale.clone());
        }
    }
}

/// The status of an app.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppStatus {
    /// When it was first applied.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// The desired revision.
    #[schema(value_type = u64)]
    pub wanted: RevisionNumber,
    /// The revision that has the traffic; absent before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub serving: Option<RevisionNumber>,
    /// The oldest assignment among the workers of the app. Lower than `metadata.resourceVersion` until all workers have
    /// the change.
    #[schema(value_type = u64)]
    pub observed_generation: Generation,
    /// All reporting workers of the app route to `serving`. Until then another revision may answer, or none.
    #[serde(default)]
    pub routed: bool,
    /// Whether the app works, and why not. Absent for a Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// The rollout of `wanted`.
    pub rollout: RolloutView,
    /// The stages of that rollout. Absent where it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseView>,
    /// The status as a list of conditions.
    pub conditions: Vec<Condition>,
    /// The status of each component.
    pub components: Vec<ComponentStatus>,
    /// All instances, except the standby of a release.
    pub instances: Vec<InstanceView>,
    /// With `summary`: how many ready instances of the desired and serving revision are not in `instances`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_instances: Option<usize>,
    /// Pending instances with the reason.
    pub waits: Vec<Waiting>,
    /// The URLs of the app.
    pub urls: Vec<String>,
    /// The other apps that it links to in a revision before `wanted` that serves or is the standby.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub still_calls: Vec<AppId>,
    /// The app is deleted, and its last instances are stopping.
    pub deleting: bool,
    /// The schedule and the runs of a Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobStatus>,
}

/// The status of a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutView {
    /// The phase.
    pub phase: RolloutPhase,
    /// The error code, such as `E0301`, if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// One sentence.
    pub message: String,
}

/// The phase of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum RolloutPhase {
    /// In progress.
    Progressing,
    /// All instances of the desired revision are ready and have the traffic.
    Done,
    /// Failed. The previous revision still serves.
    Failed,
}

/// A condition of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// `Available`, `Progressing`, `Deleting`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it is true.
    pub status: bool,
    /// One word for tools: `AllReady`, `Compiling`, `Failed`.
    pub reason: String,
    /// One sentence for users.
    pub message: String,
}

/// The status of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentStatus {
    /// The component.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its artifact in the desired revision. All upstreams have the same fixed digest.
    #[schema(value_type = String)]
    pub digest: Digest,
    /// Desired instances.
    pub wanted: u32,
    /// Ready instances of the desired revision.
    pub ready: u32,
    /// Without load: one instance stays ready and reserves no memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// Nodes where the component has failed all recent requests. Its instances may still be ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<String>,
    /// The targets of its upstream that fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_targets: Vec<TargetFailure>,
}

/// A target of an upstream that fails with the same error from some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TargetFailure {
    /// `http://10.0.4.7:8080`.
    pub target: String,
    /// The revision that has the target.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The name of the target has another address that works.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The error code, such as `E0521`.
    pub code: String,
    /// The error.
    pub message: String,
}

impl TargetFailure {
    /// `http://10.0.4.7:8080 fails from a, b: connection refused`.
    pub fn sentence(&self) -> String {
        let part = if self.partial { "an address of " } else { "" };
        let nodes = match self.nodes.as_slice() {
            [first, others @ ..] if others.len() > 2 => format!("{first} and {} more nodes", others.len()),
            all => all.join(", "),
        };
        format!("{part}{} fails from {nodes}: {}", self.target, self.message)
    }
}

/// An instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceView {
    /// `hello/web.1`.
    #[schema(value_type = String)]
    pub instance: InstanceId,
    /// Its revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// Its placement.
    #[schema(value_type = u64)]
    pub placement: PlacementId,
    /// The node's name.
    pub node: String,
    /// The desired state.
    pub wanted: Wanted,
    /// Its phase.
    pub phase: InstancePhase,
    /// The time of the placement.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The error code, such as `E0301`, if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Why it is not ready; empty if it is.
    #[serde(default)]
    pub message: String,
    /// Why the scheduler chose this node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub placed: String,
    /// The current compilation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compiling: Option<CompilingView>,
    /// Why its phase is `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<UnknownCause>,
}

/// Why the phase of an instance is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum UnknownCause {
    /// Its node has stopped reporting.
    SilentNode,
    /// Its node has not reported to this server yet.
    NoReport,
    /// Its node has not reported for a second, and may be lost.
    QuietNode,
    /// A cause that this version does not know.
    #[serde(other)]
    Other,
}

impl InstanceView {
    /// Whether its node has stopped reporting.
    pub fn is_on_silent_node(&self) -> bool {
        self.cause == Some(UnknownCause::SilentNode)
    }
}

/// A compilation in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompilingView {
    /// Its start.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The size of the artifact in bytes, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The phase of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum InstancePhase {
    /// The node has not reported the instance yet.
    Assigned,
    /// The node downloads the artifact.
    Fetching,
    /// The node compiles the artifact.
    Compiling,
    /// The node starts a probe sandbox.
    Starting,
    /// Takes requests.
    Ready,
    /// Finishes its current requests.
    Draining,
    /// Has stopped.
    Stopped,
    /// Cannot run.
    Failed,
    /// The node is silent or has not reported to this server yet.
    Unknown,
}

/// A pending instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// The instance.
    #[schema(value_type = String)]
    pub instance: InstanceId,
    /// The reason as text.
    pub reason: String,
    /// The cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<WaitCause>,
    /// The node that it waits for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// With the cause `silentNode`: true if the node still reports but has a fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_has_fault: Option<bool>,
    /// The number of pending instances that this entry stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<u32>,
    /// The desired number of instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u32>,
}

impl Waiting {
    /// Whether the instance waits for a node that reports but cannot serve.
    pub fn is_on_faulty_node(&self) -> bool {
        self.cause == Some(WaitCause::SilentNode) && self.node_has_fault == Some(true)
    }

    /// The pending instance and its reason in one sentence.
    pub fn sentence(&self) -> String {
        if let (Some(missing), Some(size)) = (self.missing, self.size) {
            let reason = if missing == 1 { self.reason.clone() } else { self.reason.replacen("waits ", "wait ", 1) };
            return format!("{missing} of {size} instances of {} {reason}", self.instance.component);
        }
        let has_verb = self.reason.starts_with("waits ") || self.reason.starts_with("failed");
        let verb = if has_verb { "" } else { "waits: " };
        format!("{} {verb}{}", self.instance, self.reason)
    }
}

/// A revision of an app. It never changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionView {
    /// The app.
    #[schema(value_type = String)]
    pub app: AppId,
    /// Starts at 1.
    #[schema(value_type = u64)]
    pub number: RevisionNumber,
    /// When it was applied.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The caller.
    pub by: String,
    /// `undo of r2`, or empty.
    pub note: String,
    /// It has the traffic.
    pub serving: bool,
    /// It is the desired revision.
    pub wanted: bool,
    /// Why it never served. Absent if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved: Option<Unserved>,
    /// Its components.
    pub components: Vec<RevisionComponent>,
    /// Changes to the previous revision.
    pub changes: Vec<Change>,
}

/// Why a revision never served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum Unserved {
    /// The rollout failed.
    Failed,
    /// It is not ready, or was not when another revision replaced it.
    Unready,
}

/// A component of a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionComponent {
    /// The component.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its artifact.
    #[schema(value_type = String)]
    pub digest: Digest,
}

/// A line of the `…/watch` stream: the current app, then every change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", tag = "type")]
pub enum WatchEvent {
    /// The current app.
    Status {
        /// The log index of the view.
        #[schema(value_type = u64)]
        index: Index,
        /// The app.
        app: Box<AppView>,
    },
    /// The app is deleted. The stream ends.
    Deleted {
        /// The log index of the view.
        #[schema(value_type = u64)]
        index: Index,
    },
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn watch_event_starts_with_its_type() {
        let line = serde_json::to_string(&WatchEvent::Deleted { index: Index(7) }).expect("plain data");
        assert_eq!(line, r#"{"type":"deleted","index":7}"#);
    }

    #[test]
    fn put_scale_replaces_component_scale() {
        let mut spec = json!({"components": {"web": {"scale": {"replicas": 4}}, "db": {"scale": {"replicas": 1}}}});
        put_scale(&mut spec, &json!({"web": {"auto": {"min": 1}}, "gone": {"instances": 1}}));
        assert_eq!(spec, json!({"components": {"web": {"scale": {"auto": {"min": 1}}}, "db": {"scale": {"replicas": 1}}}}));
    }
}
