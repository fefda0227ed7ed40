//! Names a log file by its component and kind. Must never know a path.

use model::id::ComponentId;

/// The kind of a log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogKind {
    /// Output of the guest, and messages of the host about it.
    Lines,
    /// Finished requests.
    Access,
}

impl LogKind {
    /// The name in paths and metric labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lines => "lines",
            Self::Access => "access",
        }
    }
}

/// The file of a component, or of requests without one.
pub(crate) type FileKey = (Option<ComponentId>, LogKind);
