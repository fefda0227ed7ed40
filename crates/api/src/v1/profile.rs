//! Where a component spends its CPU time.

use model::id::{ComponentId, RevisionNumber};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The query of `GET /v1/profile`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProfileQuery {
    /// The component: `shop/web` or `team/shop/web`.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// How long to sample, at most 3000. For a longer profile, repeat the request and add the samples.
    pub duration_ms: u64,
}

impl ProfileQuery {
    /// A worker must answer a server within five seconds.
    pub const DURATION_MS_MAX: u64 = 3_000;
}

/// The samples of all nodes. A sample is about 10 ms of CPU time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProfileView {
    /// A stack occurs once for each node.
    pub stacks: Vec<ProfileStack>,
    /// The nodes that were sampled.
    pub nodes: Vec<String>,
    /// For each other node with an instance, why it was not sampled.
    pub gaps: Vec<String>,
}

/// How often a guest was found in a function, with the same callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProfileStack {
    /// The revision of the guest.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// Whether these are functions of JavaScript or Python. The other stacks then show the same time in the interpreter.
    pub script: bool,
    /// The outermost function first. The guest has chosen the names.
    pub functions: Vec<String>,
    /// The number of samples.
    pub samples: u64,
}
