//! Fields that several kinds have.

use std::collections::BTreeMap;

use super::shape::{Shape, record};
use crate::id::{Index, Name};

record! {
    /// Name, namespace, labels and the like.
    pub METADATA "Metadata" as Metadata {
        /// The object's name: lower-case letters, digits and `-`.
        "name": Shape::Name; required() => name: Name,
        /// The namespace it lives in.
        "namespace": Shape::Name; default("default") => namespace: Name,
        /// Words to select by.
        "labels": Shape::Map(&Shape::Raw) => #[serde(default)] labels: BTreeMap<String, String>,
        /// Words for tools.
        "annotations": Shape::Map(&Shape::Raw) => #[serde(default)] annotations: BTreeMap<String, String>,
        /// A protected object is not deleted until this is taken back.
        "protected": Shape::Boolean; default("false") => #[serde(default)] protected: bool,
        /// When set, the write happens only if the object still has this version.
        "resourceVersion": Shape::Integer { min: 0, max: u64::MAX } => optional resource_version: Option<Index>,
    }
}
