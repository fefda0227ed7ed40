//! The ways in which a node that reports can be unable to serve.

/// A node with several faults is shown with the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// Its worker keeps dying.
    Crashing,
    /// Other gateways get no answer from its mesh port.
    Unreachable,
    /// It cannot store more code.
    DiskFull,
    /// Several machines run with its identity.
    Duplicated,
    /// Its gateway reaches no other node.
    Isolated,
}

impl FaultKind {
    /// As lists, events and metrics show it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Crashing => "crashing",
            Self::Unreachable => "unreachable",
            Self::DiskFull => "disk-full",
            Self::Duplicated => "duplicated",
            Self::Isolated => "isolated",
        }
    }

    /// Whether the ready instances of the node are of no use to other gateways.
    pub const fn disables_instances(self) -> bool {
        matches!(self, Self::Crashing | Self::Unreachable)
    }

    /// What the operator can do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Crashing => {
                "the log of the node has the cause; the fault ends with a restart of the node, or five minutes without a crash"
            }
            Self::Unreachable => "open its mesh port to the other nodes; behind NAT forward the port and set --advertise",
            Self::DiskFull => "free some space in its data directory",
            Self::Duplicated => "keep one of the machines; stop the others, and join them under new names with empty data directories",
            Self::Isolated => "allow its outgoing connections to the mesh ports of the other nodes",
        }
    }
}
