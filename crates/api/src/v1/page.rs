//! Pages of instances and nodes.

use std::num::NonZeroUsize;

use model::id::{Index, InstanceId, Name};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A part of a list. Without `limit` it is the whole list, and has the fields of [`super::List`] only.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page<T> {
    /// The log index of the page.
    pub resource_version: Index,
    /// The objects.
    pub items: Vec<T>,
    /// There are more items. Continue with this value as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The number of items in all pages; on the first of several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<usize>,
}

/// The query of `GET /v1/instances`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InstanceQuery {
    /// Only instances of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
    /// Only instances on the node with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The page size. All revisions of the last instance are included. The first of several pages has the `total`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub limit: Option<NonZeroUsize>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub after: Option<InstanceId>,
}

/// The query of `GET /v1/nodes`. Other parameters are ignored, as they were before it had any.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeQuery {
    /// The page size. The first of several pages has the `total`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub limit: Option<NonZeroUsize>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}
