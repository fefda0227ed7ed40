//! Which apps a worker receives in its streams.

use serde::Deserialize;

/// The label that `--no-ingress` gives a node, with the value `false`.
pub const INGRESS_LABEL: &str = "shoal.dev/ingress";

/// The apps in the assignment and in the endpoint table of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// All apps, with their routes and certificates.
    #[default]
    Cluster,
    /// The apps that the worker runs, and the targets of their links, without routes. For a worker without ingress.
    Own,
}

/// The query parameter of both streams.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub struct ScopeQuery {
    /// The requested apps.
    pub scope: Scope,
}

impl Scope {
    /// `path` with this scope added to its query.
    pub fn append_to(self, path: &str) -> String {
        match self {
            Self::Cluster => path.to_owned(),
            Self::Own => format!("{path}{}scope=own", if path.contains('?') { '&' } else { '?' }),
        }
    }
}
