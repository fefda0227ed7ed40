//! The fields of egress, secrets and files of a component.

use super::shape::{Shape, record};
use crate::id::Name;

record! {
    /// Destinations outside the cluster that the guest may reach. All others are denied.
    pub EGRESS "Egress" {
        /// `https://HOST:PORT`, `https://*.SUFFIX:PORT` or `https://CIDR:PORT`, also with `http`, and with `tcp` for sockets. Loopback, link-local and metadata addresses require a rule for the exact address.
        "allow": Shape::List(&Shape::Egress),
        /// Outgoing HTTP requests of one sandbox that may be in flight, including calls over links. Further requests wait [32].
        "maxInFlight": Shape::Integer { min: 1, max: crate::limits::COMPONENT_CONNECTIONS_MAX as u64 },
    }
}

record! {
    /// A value of a Secret.
    pub SECRET_REFERENCE "SecretReference" as SecretReference {
        /// The Secret.
        "secret": Shape::Name; required() => secret: Name,
        /// The key in the Secret.
        "key": Shape::Text; required() => key: String,
        /// A fixed version; by default, the newest.
        "version": Shape::Integer { min: 1, max: u64::MAX } => optional version: Option<u64>,
    }
}

record! {
    /// A file for the guest.
    pub FILE "File" {
        /// The file or directory, relative to the manifest; `.` is the project without its private files; or `sha256:…` already stored.
        "from": Shape::Text; required(),
        /// The path in the guest: `/etc/app.conf`.
        "to": Shape::Text; required(),
    }
}
