//! Volumes: files that outlive apps, and the mounts through which components use them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    id::{Name, ObjectId},
    kinds::{
        common::Metadata,
        shape::{Shape, record, record_of},
    },
    provider::{PROVIDER, Provider},
    quantity::Bytes,
};

/// Replicated files that outlive the apps using them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// Its size and location.
    pub spec: VolumeSpec,
}

record! {
    /// Replicated files. One instance uses them at a time.
    pub VOLUME "VolumeSpec" as VolumeSpec {
        /// The size limit, including about 10% of overhead; at least 1Mi. Without a `provider`, it counts against `storage.maxBytes` of the Cluster.
        "maxBytes": Shape::Size; default("64Mi") => max_bytes: Bytes,
        /// Keep the data in PostgreSQL. If omitted, the servers hold it in memory.
        "provider": record_of!(PROVIDER) => optional provider: Option<Provider>,
    }
}

record! {
    /// The directories of a Volume that a guest can read and write.
    pub VOLUME_MOUNT "VolumeMount" as VolumeMount {
        /// The Volume, in the same namespace. One component and any number of Jobs may name it.
        "to": Shape::Name; required() => to: Name,
        /// Maps each top-level directory of the Volume to its path in the guest: `{data: /app/data}`.
        "paths": Shape::Names(&Shape::Text); required() => paths: BTreeMap<Name, String>,
    }
}

impl Volume {
    /// The Volume's id.
    pub fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}

/// The name of the hidden bucket, for code that handles buckets, topics and Volumes alike.
pub fn part_name() -> Name {
    "files".parse().expect("it is a name")
}
