//! The fields of a Namespace. Owns their descriptions and defaults.

use super::{
    app::RESOURCES,
    shape::{Shape, record, record_of},
};

record! {
    /// Quota, default limits and allowlists of a namespace. An omitted field keeps its stored value. `unrestricted` removes a quota or an allowlist.
    pub NAMESPACE "NamespaceSpec" {
        /// Limits on the total resources of its apps.
        "quota": record_of!(QUOTA); removable(),
        /// Default `resources`, for fields that neither a component nor `defaults` of its app sets. `{}` removes them.
        "limits": record_of!(RESOURCES),
        /// Hosts its routes may use, including hosts of other namespaces: `shop.example`, or `*.shop.example` for all its subdomains.
        "hosts": Shape::List(&Shape::Text); removable(),
        /// An allowlist that restricts `egress.allow`.
        "egress": record_of!(ALLOWED_EGRESS); removable(),
        /// An allowlist of imported interfaces: `wasi:keyvalue/store`, or `wasi:keyvalue` for all of a package.
        "interfaces": record_of!(ALLOWED); removable(),
    }
}

record! {
    /// Limits on the total resources of all apps in a namespace.
    pub QUOTA "Quota" {
        /// Memory: every instance counts with its `instanceMemory`, regardless of usage.
        "memory": Shape::Size; removable(),
        /// CPU: every instance counts with its `resources.cpu`, regardless of usage.
        "cpu": Shape::Cpu; removable(),
        /// Instances.
        "instances": Shape::Integer { min: 0, max: 1_000_000 }; removable(),
        /// Apps.
        "apps": Shape::Integer { min: 0, max: 1_000_000 }; removable(),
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
