//! The fields of a Namespace. Owns their descriptions and defaults.

use super::{
    app::RESOURCES,
    shape::{Shape, record, record_of},
};

record! {
    /// Quota, default limits and allowlists of a namespace.
    pub NAMESPACE "NamespaceSpec" {
        /// Limits on the total resources of its apps.
        "quota": record_of!(QUOTA),
        /// Default `resources`, for fields that neither a component nor `defaults` of its app sets.
        "limits": record_of!(RESOURCES),
        /// Hosts its routes may use, including hosts of other namespaces: `shop.example`, or `*.shop.example` for all its subdomains.
        "hosts": Shape::List(&Shape::Text),
        /// An allowlist that restricts `egress.allow`.
        "egress": record_of!(ALLOWED_EGRESS),
        /// An allowlist of imported interfaces: `wasi:keyvalue/store`, or `wasi:keyvalue` for all of a package.
        "interfaces": record_of!(ALLOWED),
        /// Registries its sources may come from: none so far, because sources are files and digests.
        "registries": Shape::List(&Shape::Text); retired("remove it: sources are files and digests, and come from no registry"),
    }
}

record! {
    /// Limits on the total resources of all apps in a namespace.
    pub QUOTA "Quota" {
        /// Memory: every instance counts with its `instanceMemory`, regardless of usage.
        "memory": Shape::Size,
        /// CPU: every instance counts with its `resources.cpu`, regardless of usage.
        "cpu": Shape::Cpu,
        /// Instances.
        "instances": Shape::Integer { min: 0, max: 1_000_000 },
        /// Apps.
        "apps": Shape::Integer { min: 0, max: 1_000_000 },
    }
}

record! {
    /// An allowlist of egress destinations.
    pub ALLOWED_EGRESS "AllowedEgress" {
        /// The allowed destinations. Each egress rule of a component must be covered by an entry.
        "allowed": Shape::List(&Shape::Egress); required(),
    }
}

record! {
    /// An allowlist.
    pub ALLOWED "Allowed" {
        /// The allowed entries.
        "allowed": Shape::List(&Shape::Text); required(),
    }
}
