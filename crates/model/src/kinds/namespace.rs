//! The fields of a Namespace. Owns their descriptions and defaults.

use super::{
    app::RESOURCES,
    shape::{Shape, record, record_of},
};

record! {
    /// Quota, default limits and allowlists of a namespace.
    pub NAMESPACE "NamespaceSpec" {
        /// The most all its apps use together.
        "quota": record_of!(QUOTA),
        /// What a component gets for `resources` where neither it nor `defaults` of its app sets a field.
        "limits": record_of!(RESOURCES),
        /// Hosts its routes may use, those of other namespaces too: `shop.example`, or `*.shop.example` for every name below it.
        "hosts": Shape::List(&Shape::Text),
        /// A ceiling for `egress.allow`.
        "egress": record_of!(ALLOWED_EGRESS),
        /// A ceiling for imported interfaces: `wasi:keyvalue/store`, or `wasi:keyvalue` for all of a package.
        "interfaces": record_of!(ALLOWED),
        /// Registries its sources may come from: none so far, because sources are files and digests.
        "registries": Shape::List(&Shape::Text); retired("remove it: sources are files and digests, and come from no registry"),
    }
}

record! {
    /// The most all apps of a namespace use together.
    pub QUOTA "Quota" {
        /// Memory: every instance counts with its `instanceMemory`, whatever it uses.
        "memory": Shape::Size,
        /// Processor: every instance counts with its `resources.cpu`, whatever it uses.
        "cpu": Shape::Cpu,
        /// Instances.
        "instances": Shape::Integer { min: 0, max: 1_000_000 },
        /// Apps.
        "apps": Shape::Integer { min: 0, max: 1_000_000 },
    }
}

record! {
    /// A ceiling for what may be reached outside.
    pub ALLOWED_EGRESS "AllowedEgress" {
        /// What may be granted: a rule of a component has to lie within one of these.
        "allowed": Shape::List(&Shape::Egress); required(),
    }
}

record! {
    /// A ceiling.
    pub ALLOWED "Allowed" {
        /// What may be granted.
        "allowed": Shape::List(&Shape::Text); required(),
    }
}
