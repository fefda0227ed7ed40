//! Fields that several kinds have.

use std::collections::BTreeMap;

use super::shape::{Shape, record};
use crate::id::{Index, Name};

record! {
    /// Name, namespace, labels and other metadata.
    pub METADATA "Metadata" as Metadata {
        /// The object's name: lower-case letters, digits and `-`.
        "name": Shape::Name; required() => name: Name,
        /// The namespace of the object.
        "namespace": Shape::Name; default("default") => namespace: Name,
        /// Key-value pairs for label selectors.
        "labels": Shape::Map(&Shape::Raw) => #[serde(default)] labels: BTreeMap<String, String>,
        /// Key-value pairs for other tools.
        "annotations": Shape::Map(&Shape::Raw) => #[serde(default)] annotations: BTreeMap<String, String>,
        /// The object cannot be deleted while this is true.
        "protected": Shape::Boolean; default("false") => #[serde(default)] protected: bool,
        /// When set, the write happens only if the object still has this version.
        "resourceVersion": Shape::Integer { min: 0, max: u64::MAX } => optional resource_version: Option<Index>,
    }
}
