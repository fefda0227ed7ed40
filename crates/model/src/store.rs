//! Stores: key-value buckets that outlive apps, and the links of components to them.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    id::{InvalidId, Name, ObjectId},
    kinds::{
        common::Metadata,
        shape::{Shape, record, record_of},
    },
    provider::{PROVIDER, Provider},
    quantity::{Bytes, Millis},
};

/// Key-value buckets that outlive the apps using them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Store {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// The buckets.
    pub spec: StoreSpec,
}

impl Store {
    /// The Store's id.
    pub fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}

record! {
    /// Key-value buckets.
    pub STORE "StoreSpec" as StoreSpec {
        /// The buckets by name.
        "buckets": Shape::Names(&Shape::Record(&BUCKET)); required() => buckets: BTreeMap<Name, Bucket>,
        /// Keep the data in PostgreSQL. If omitted, the servers hold it in memory.
        "provider": record_of!(PROVIDER) => optional provider: Option<Provider>,
    }
}

record! {
    /// A bucket.
    pub BUCKET "Bucket" as Bucket {
        /// Time to live: a key is deleted this long after it was set. If omitted, keys stay. A change applies to keys that are set afterwards.
        "ttl": Shape::Duration => optional ttl: Option<Millis>,
        /// The size limit, including an overhead per key. Without a `provider`, it counts against `storage.maxBytes` of the Cluster.
        "maxBytes": Shape::Size; default("64Mi") => max_bytes: Bytes,
    }
}

record! {
    /// A bucket of a Store.
    pub STORE_LINK "StoreLink" as StoreLink {
        /// The Store, in the same namespace.
        "to": Shape::Name; required() => to: Name,
        /// The bucket.
        "bucket": Shape::Name; required() => bucket: Name,
        /// What the guest may do; `write` includes reading.
        "access": Shape::Word(&["read", "write"]); default("read") => access: Access,
        /// `local` reads from a server in the region of the instance, which may lack the latest writes, including writes through this link [linearizable].
        "reads": Shape::Word(&["linearizable", "local"]) => optional reads: Option<Reads>,
        /// With `reads: local`: how old the data of that server may be. Beyond that, reads fail [5m].
        "maxAge": Shape::Duration => optional max_age: Option<Millis>,
    }
}

/// Which server answers the reads of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reads {
    /// One that a majority has just confirmed to have every acknowledged write.
    Linearizable,
    /// One in the same region, with what it has.
    Local,
}

/// Outlasts most faults of a network between regions.
const LOCAL_AGE_DEFAULT: Millis = Millis(300_000);

impl StoreLink {
    /// How old the data may be that it reads; none unless it has `reads: local`.
    pub fn local_age_max(&self) -> Option<Millis> {
        (self.reads == Some(Reads::Local)).then(|| self.max_age.unwrap_or(LOCAL_AGE_DEFAULT))
    }

    /// The bucket that a link in `namespace` leads to.
    pub fn bucket_in(&self, namespace: &Name) -> BucketId {
        BucketId { store: ObjectId { namespace: namespace.clone(), name: self.to.clone() }, bucket: self.bucket.clone() }
    }
}

/// What a link to a bucket allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// Get, list and watch.
    Read,
    /// Also set and delete.
    Write,
}

/// A bucket of a Store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BucketId {
    /// The Store.
    pub store: ObjectId,
    /// The bucket.
    pub bucket: Name,
}

impl BucketId {
    /// Parses `STORE/BUCKET`.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse(text: &str, namespace: &Name) -> Result<Self, InvalidId> {
        let wrong = || InvalidId { text: text.chars().take(80).collect(), what: "bucket", rule: "write STORE/BUCKET" };
        let (store, bucket) = text.split_once('/').ok_or_else(wrong)?;
        let name = |text| Name::from_str(text).map_err(|_| wrong());
        Ok(Self { store: ObjectId { namespace: namespace.clone(), name: name(store)? }, bucket: name(bucket)? })
    }
}

/// `STORE/BUCKET`, as it is named within its namespace.
impl fmt::Display for BucketId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.store.name, self.bucket)
    }
}
