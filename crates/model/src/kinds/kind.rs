//! The kinds of objects, as manifests, the API and the command line name them.

use std::fmt;

/// Declares each kind once, with its name in a sentence.
macro_rules! kinds {
    ($(#[doc = $doc:literal] $kind:ident $singular:literal,)+) => {
        /// A kind of object. On the wire it is its [name](Self::name), so that the kinds of a newer release pass through.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $(#[doc = $doc] $kind,)+
        }

        impl Kind {
            /// In the order of the reference.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// `App`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => stringify!($kind)),+ }
            }

            /// `app`.
            pub const fn singular(self) -> &'static str {
                match self { $(Self::$kind => $singular),+ }
            }

            /// One sentence.
            pub fn doc(self) -> &'static str {
                match self { $(Self::$kind => $doc.trim_start()),+ }
            }
        }
    };
}

kinds! {
    /// Components, routes, links, config and rollout: the unit of plan, rollout and rollback.
    App "app",
    /// Runs a component to completion, in parallel, with retries; repeatedly with `schedule.cron`.
    Job "job",
    /// Key-value buckets that outlive the apps using them.
    Store "store",
    /// Topics that outlive the apps using them.
    Queue "queue",
    /// Replicated files that outlive the apps using them.
    Volume "volume",
    /// Values that are encrypted at rest and never shown again.
    Secret "secret",
    /// Values several apps share.
    Config "config",
    /// Quota, default limits and allowlists of what is deployed into it.
    Namespace "namespace",
    /// Cluster-wide settings. There is exactly one Cluster object.
    Cluster "cluster",
    /// A machine running shoal.
    Node "node",
    /// A node that votes in the Raft group.
    Member "member",
    /// One replica of a component, placed on a node.
    Instance "instance",
    /// An immutable version of an app.
    Revision "revision",
    /// A recorded change in the cluster.
    Event "event",
    /// A part of an app with its own code and instances.
    Component "component",
    /// A host and a path that lead to a component.
    Route "route",
}

impl Kind {
    /// The kind with exactly this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.name())
    }
}
