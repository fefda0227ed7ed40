//! Releases between control plane and worker: what a gateway is told, and what it has counted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    gate::Evidence,
    id::{AppId, Index, Name, RevisionNumber},
    rollout::{Gate, Split},
};

/// A release in which gateways use two revisions of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseRule {
    /// Changes with every release, also of the same revision. Gateways then count anew.
    pub id: Index,
    /// The revision that is released.
    pub new: RevisionNumber,
    /// The revision that served before.
    pub old: RevisionNumber,
    /// Which requests the new revision gets.
    pub split: Split,
    /// When its failures are too many.
    pub gate: Gate,
    /// Whether failed requests are sent to the old revision, and all requests once the gate has failed.
    pub falls_back: bool,
    /// Whether the old revision gets no further request after the switch, not even for a file that only it has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub serves_alone: bool,
    /// The token that selects the new revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<String>,
    /// The components that handle the same messages in both revisions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_triggers: Vec<Name>,
    /// The components that mount the same Volume in both revisions, and therefore run in only one of them at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_volumes: Vec<Name>,
}

/// What one gateway has counted during a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseReport {
    /// The app.
    pub app: AppId,
    /// See [`ReleaseRule::id`].
    pub id: Index,
    /// The components that had requests.
    pub components: BTreeMap<Name, Evidence>,
}

/// How the middleware of an app's other revisions differs. Their requests may still be under way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MiddlewareChanges {
    /// The revisions that lack a middleware of the serving or the wanted revision.
    pub unguarded: Vec<RevisionNumber>,
    /// For each `next` that the serving revision lacks, the `next` that the same middleware has there.
    pub renamed: BTreeMap<Name, Name>,
}

impl MiddlewareChanges {
    /// Whether all revisions agree.
    pub fn is_empty(&self) -> bool {
        self.unguarded.is_empty() && self.renamed.is_empty()
    }
}
