//! Reasons why instances are pending, with the texts that CLI, API, events and metrics share.

use std::fmt;

use model::{
    id::{AppId, ComponentId, InstanceId, Name, RevisionNumber},
    placement::Constraints,
};
use state::command::PendingKind;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReason {
    /// No worker has joined.
    Node,
    /// Every node is drained or cordoned.
    AllCordoned,
    /// Some instances of a component with a scale have no node.
    Instances {
        missing: u32,
        size: u32,
        /// What every node lacks.
        cause: PendingCause,
        /// A rule that excludes some nodes, while the others lack room.
        excluded: Option<Exclusion>,
    },
    /// The autoscaler needs more instances than a quota allows.
    Quota {
        /// Current instances.
        size: u32,
        /// Instances the load needs.
        wanted: u32,
    },
    /// No node has the labels that the component selects.
    Labels { constraints: Box<Constraints> },
    /// The node has too little unbooked memory.
    Memory {
        /// Bytes that the instance needs.
        need: u64,
        node: String,
        /// Unbooked bytes.
        free: u64,
    },
    /// The node has too little unbooked processor time.
    Cpu { need_millis: u64, node: String, free_millis: u64 },
    /// A rule excludes every node that the component selects.
    Rule(Exclusion),
    /// Room changes hands.
    Priority(PriorityWait),
    /// The node has the maximum number of instances.
    InstanceLimit { node: String, limit: usize },
    /// The node does not report. Its instances keep running.
    SilentNode { node: String },
    /// The worker prepares the instance.
    Preparing { node: String },
    /// The instance is prepared, and has no grant of its Volume.
    Volume(VolumeWait),
    /// The instance cannot run.
    Failed {
        /// Like `E0301`.
        code: String,
        message: String,
    },
}

/// What every node lacks for one more instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingCause {
    /// No node reports.
    Node,
    /// The only nodes that could take it do not report at the moment.
    Report { node: String },
    /// The labels that the component selects.
    Labels { constraints: Box<Constraints> },
    /// Every node is drained or cordoned.
    AllCordoned,
    /// Unbooked memory.
    Memory {
        /// Bytes that one instance needs.
        need: u64,
    },
    /// Every node has the maximum number of instances.
    InstanceLimit { limit: usize },
    /// Unbooked processor time.
    Cpu {
        need_millis: u64,
        /// Bytes that one instance needs, if other nodes lack these.
        memory: Option<u64>,
    },
    /// A rule excludes every node that the component selects.
    Rule(Exclusion),
    /// Room changes hands.
    Priority(PriorityWait),
}

/// A rule that keeps a component off a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exclusion {
    /// `KEY=VALUE`, for which it has no toleration.
    Taint(String),
    /// This component runs there, and one of the two avoids the other.
    AntiAffinity(ComponentId),
    /// It avoids itself, and runs there.
    OnePerNode,
    /// This node cannot serve.
    Fault(String, model::node_fault::FaultKind),
    /// It may be what crashes workers.
    Suspect,
}

/// A wait that ends when some instances have stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PriorityWait {
    /// It gets their room.
    Preempts,
    /// Another instance gets their room, and what is free beside it.
    Held,
}

/// Why a placement has no grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeWait {
    pub volume: Name,
    pub cause: VolumeWaitCause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeWaitCause {
    /// This user has borrowed it.
    Transfer(String),
    /// This Job has borrowed it.
    Run(Name),
    /// This Job runs before the revision starts.
    DueJob(Name),
    /// This Job must succeed before the new code starts, and has no run that could.
    FailedJob(AppId),
    /// The holder is stopping.
    Stopping(InstanceId, RevisionNumber),
    Held(InstanceId, RevisionNumber),
    /// The other instances of the revision are not prepared, or its rollout is paused.
    Rollout,
    /// The next plan grants it.
    Grant,
}

impl fmt::Display for VolumeWait {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "waits for the Volume `{}`", self.volume)?;
        match &self.cause {
            VolumeWaitCause::Transfer(by) => write!(out, ", which {by} has borrowed for a transfer"),
            VolumeWaitCause::Run(job) => write!(out, ", which the Job `{job}` has borrowed until its run ends"),
            VolumeWaitCause::DueJob(job) => write!(out, ", on which the Job `{job}` runs first"),
            VolumeWaitCause::FailedJob(job) => {
                let (name, within) = (&job.name, job.namespace.within());
                write!(out, ", on which the Job `{name}` has not succeeded; fix the Job and apply it again, or repeat it with ")?;
                write!(out, "`shoal job run {name}{within}`")
            }
            VolumeWaitCause::Stopping(instance, revision) => write!(out, ", which it gets when {instance} of {revision} has stopped"),
            VolumeWaitCause::Held(instance, revision) => write!(out, ", which {instance} of {revision} holds"),
            VolumeWaitCause::Rollout => write!(out, ", which it gets when the rest of its revision can take the traffic"),
            VolumeWaitCause::Grant => Ok(()),
        }
    }
}

impl PendingCause {
    /// Whether other instances are in the way.
    pub fn is_lack_of_room(&self) -> bool {
        matches!(self, Self::Memory { .. } | Self::Cpu { .. } | Self::Priority(_))
    }
}

impl PriorityWait {
    fn text(self) -> &'static str {
        match self {
            Self::Preempts => "waits for instances that stop to make room for it, by `placement.priority`",
            Self::Held => "waits for room: what is free is kept for an instance that comes first by `placement.priority`",
        }
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Taint(taint) => write!(out, "the taint {taint} is not in its `placement.tolerations`"),
            Self::AntiAffinity(other) => write!(out, "`placement.antiAffinity` keeps it apart from {other}"),
            Self::Fault(node, kind) => write!(out, "{node} is {}", kind.word()),
            Self::Suspect => write!(out, "it may be what crashes workers, and stays on the nodes that it has"),
            Self::OnePerNode => write!(out, "`placement.antiAffinity` allows one of its instances per node"),
        }
    }
}

impl fmt::Display for PendingReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_cause(out)?;
        match self {
            Self::Instances { excluded: Some(rule), .. } => write!(out, ", except nodes that a rule excludes: {rule}"),
            _ => Ok(()),
        }
    }
}

impl PendingReason {
    /// What the state records for later decisions.
    pub(crate) fn kind(&self) -> PendingKind {
        match self {
            Self::Memory { .. } | Self::Instances { cause: PendingCause::Memory { .. }, .. } => PendingKind::Memory,
            Self::Priority(wait) | Self::Instances { cause: PendingCause::Priority(wait), .. } => match wait {
                PriorityWait::Preempts => PendingKind::Preempts,
                PriorityWait::Held => PendingKind::Held,
            },
            _ => PendingKind::Other,
        }
    }

    fn write_cause(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instances { cause: PendingCause::Rule(fault @ (Exclusion::Fault(..) | Exclusion::Suspect)), .. } => {
                write!(out, "waits for a node: {fault}; `shoal get nodes` has the remedy")
            }
            Self::Rule(rule) | Self::Instances { cause: PendingCause::Rule(rule), .. } => {
                write!(out, "waits for a node: {rule}; add a node, or change the rule")
            }
            Self::Priority(wait) | Self::Instances { cause: PendingCause::Priority(wait), .. } => out.write_str(wait.text()),
            Self::Cpu { need_millis, node, free_millis } => {
                write!(out, "waits for processor time: `resources.cpu` is {need_millis}m, {node} has {free_millis}m that is not booked")
            }
            Self::Instances { cause: PendingCause::Cpu { need_millis, memory }, .. } => {
                let memory = memory.map(|need| format!(" and {} of memory", DisplayBytes(need))).unwrap_or_default();
                write!(out, "waits for processor time: no node has the {need_millis}m of `resources.cpu`{memory} unbooked")
            }
            Self::Node => write!(out, "waits for a node: no worker has joined"),
            Self::AllCordoned | Self::Instances { cause: PendingCause::AllCordoned, .. } => {
                write!(out, "waits for a node: every node is drained or cordoned: shoal node uncordon NODE")
            }
            // The text omits how many instances are pending, because each change of the text is written to the log.
            Self::Instances { cause: PendingCause::Node, .. } => {
                write!(out, "waits for a node: none takes further instances; `shoal get nodes` shows which report, and which are cordoned")
            }
            Self::Labels { constraints } | Self::Instances { cause: PendingCause::Labels { constraints }, .. } => {
                write!(out, "waits for a node with the labels {constraints}: none that takes instances has them")
            }
            Self::Instances { cause: PendingCause::Memory { need }, .. } => {
                write!(out, "waits for memory: no node has {} that is not booked", DisplayBytes(*need))
            }
            Self::Instances { cause: PendingCause::InstanceLimit { limit }, .. } => {
                write!(out, "waits for a node: every node has its maximum of {limit} instances")
            }
            Self::Quota { size, wanted } => {
                write!(out, "waits for quota: {wanted} instances would fit the load, and the namespace allows no more than {size}")
            }
            Self::Memory { need, node, free } => {
                let need = DisplayBytes(*need);
                let free = DisplayBytes(*free);
                write!(out, "waits for memory: needs {need}, {node} has {free} that is not booked")
            }
            Self::InstanceLimit { node, limit } => write!(out, "waits for {node}, which has its maximum of {limit} instances"),
            Self::SilentNode { node } | Self::Instances { cause: PendingCause::Report { node }, .. } => {
                write!(out, "waits for {node}, which does not report")
            }
            Self::Preparing { node } => write!(out, "waits for {node} to prepare it"),
            Self::Volume(wait) => write!(out, "{wait}"),
            Self::Failed { code, message } => write!(out, "failed: {code} {message}"),
        }
    }
}

/// Bytes in the units of a manifest, rounded down.
pub(crate) struct DisplayBytes(pub(crate) u64);

impl fmt::Display for DisplayBytes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes if bytes >= 1 << 30 && bytes % (1 << 30) == 0 => write!(out, "{}Gi", bytes >> 30),
            bytes if bytes >= 1 << 20 => write!(out, "{}Mi", bytes >> 20),
            bytes => write!(out, "{}Ki", bytes >> 10),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_has_the_kind_of_its_cause() {
        let scaled = |cause| PendingReason::Instances { missing: 1, size: 1, cause, excluded: None };
        for (reason, kind) in [
            (PendingReason::Memory { need: 2, node: "a".into(), free: 1 }, PendingKind::Memory),
            (scaled(PendingCause::Memory { need: 2 }), PendingKind::Memory),
            (scaled(PendingCause::Priority(PriorityWait::Preempts)), PendingKind::Preempts),
            (PendingReason::Priority(PriorityWait::Held), PendingKind::Held),
            (scaled(PendingCause::Cpu { need_millis: 1, memory: None }), PendingKind::Other),
        ] {
            assert_eq!(reason.kind(), kind, "{reason}");
        }
    }

    #[test]
    fn the_name_of_a_node_does_not_change_the_kind() {
        assert_eq!(PendingReason::SilentNode { node: "memory-1".into() }.kind(), PendingKind::Other);
    }

    #[test]
    fn memory_is_shown_in_manifest_units() {
        let texts: Vec<_> = [1 << 30, 3 << 29, 256 << 20, 4096].map(|bytes| DisplayBytes(bytes).to_string()).into();
        assert_eq!(texts, ["1Gi", "1536Mi", "256Mi", "4Ki"]);
    }
}
