//! The identity of a node: cluster, number and role, encoded as a DNS name in its certificate.

use std::{fmt, str::FromStr};

use model::id::NodeId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::text::{self, InvalidText};

/// Domain of node and authority names. `internal` is reserved for private use, so no public authority signs names in
/// it.
pub(crate) const DOMAIN: &str = "shoal.internal";

/// Half of a [`ClusterId`], in bytes.
const HALF: usize = 8;

/// 128 random bits; see [`ClusterId::for_restore`] for the exception.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId([u8; 16]);

impl ClusterId {
    pub fn random() -> Self {
        Self(text::random())
    }

    /// The id of a cluster that is restored from a snapshot of this one: 64 random bits, then the first 64 of this id. The machines
    /// of this cluster recognize their successor by it. It grants nothing, because the authority is another.
    pub fn for_restore(self) -> Self {
        let mut bytes = Self::random().0;
        bytes[HALF..].copy_from_slice(&self.0[..HALF]);
        Self(bytes)
    }

    /// Whether [`ClusterId::for_restore`] of `origin` made this id.
    pub fn is_restored_from(self, origin: Self) -> bool {
        self != origin && self.0[HALF..] == origin.0[..HALF]
    }

    /// From its stored form.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// For storage.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&text::encode(&self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ClusterId({self})")
    }
}

impl FromStr for ClusterId {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        text::decode("a cluster id", text).map(Self)
    }
}

impl Serialize for ClusterId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ClusterId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// The role of a certificate. A machine with both roles has two keys, because its processes do not trust each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The control plane.
    Server,
    /// The worker, which runs guests.
    Worker,
}

impl Role {
    /// As in names and tables.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Worker => "worker",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.word())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub cluster: ClusterId,
    /// Never reused in the cluster.
    pub node: NodeId,
    pub role: Role,
}

impl NodeIdentity {
    /// The DNS name in the certificate: `node-7.server.CLUSTER.shoal.internal`.
    pub fn name(&self) -> String {
        format!("node-{}.{}.{}.{DOMAIN}", self.node.0, self.role, self.cluster)
    }

    /// Parses the canonical form only.
    pub fn parse(name: &str) -> Option<Self> {
        let rest = name.strip_prefix("node-")?.strip_suffix(DOMAIN)?.strip_suffix('.')?;
        let mut labels = rest.split('.');
        let node = labels.next()?;
        let role = labels.next()?;
        let cluster = labels.next()?;
        let role = match role {
            "server" => Role::Server,
            "worker" => Role::Worker,
            _ => return None,
        };
        let identity = Self { cluster: cluster.parse().ok()?, node: NodeId(node.parse().ok()?), role };
        (identity.name() == name).then_some(identity)
    }
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.role, self.node)
    }
}

/// The DNS name of a cluster's authority.
pub(crate) fn authority_name(cluster: ClusterId) -> String {
    format!("authority.{cluster}.{DOMAIN}")
}

/// The cluster in an authority's DNS name.
pub(crate) fn parse_authority(name: &str) -> Option<ClusterId> {
    name.strip_prefix("authority.")?.strip_suffix(DOMAIN)?.strip_suffix('.')?.parse().ok()
}

/// The server name for connections to any server of the cluster.
pub(crate) fn any_server_name(cluster: ClusterId) -> String {
    format!("server.{cluster}.{DOMAIN}")
}

/// Whether only identities may have this name.
pub(crate) fn is_reserved(name: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    name == DOMAIN || name.ends_with(&format!(".{DOMAIN}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_only_canonical_names() {
        let cluster = ClusterId::from_bytes([7; 16]);
        let identity = NodeIdentity { cluster, node: NodeId(7), role: Role::Server };
        assert_eq!(identity.name(), "node-7.server.a4dqobyha4dqobyha4dqobyha4.shoal.internal");
        let check = |name: &str, expected: Option<NodeIdentity>| assert_eq!(NodeIdentity::parse(name), expected, "{name}");
        check("node-7.server.a4dqobyha4dqobyha4dqobyha4.shoal.internal", Some(identity));
        check("node-7.worker.a4dqobyha4dqobyha4dqobyha4.shoal.internal", Some(NodeIdentity { role: Role::Worker, ..identity }));
        check("node-07.server.a4dqobyha4dqobyha4dqobyha4.shoal.internal", None);
        check("node-+7.server.a4dqobyha4dqobyha4dqobyha4.shoal.internal", None);
        check("node-7.Server.a4dqobyha4dqobyha4dqobyha4.shoal.internal", None);
        check("node-7.server.A4DQOBYHA4DQOBYHA4DQOBYHA4.shoal.internal", None);
        check("node-7.server.a4dqobyha4dqobyha4dqobyha5.shoal.internal", None);
        check("node-7.server.a4dqobyha4dqobyha4dqobyha.shoal.internal", None);
        check("node-7.server.x.a4dqobyha4dqobyha4dqobyha4.shoal.internal", None);
        check("node-7.server.a4dqobyha4dqobyha4dqobyha4.x.shoal.internal", None);
        check("node-7.server.a4dqobyha4dqobyha4dqobyha4.shoal.internal.", None);
        check("node-7.server.a4dqobyha4dqobyha4dqobyha4shoal.internal", None);
        check("authority.a4dqobyha4dqobyha4dqobyha4.shoal.internal", None);
        check("", None);
    }

    #[test]
    fn restored_id_names_only_its_origin() {
        let origin = ClusterId::random();
        let [one, other] = [origin.for_restore(), origin.for_restore()];
        assert!(one != other && one.is_restored_from(origin) && other.is_restored_from(origin));
        assert!(!origin.is_restored_from(one) && !one.is_restored_from(other) && !one.is_restored_from(ClusterId::random()));
    }

    #[test]
    fn detects_reserved_names_in_any_spelling() {
        for name in ["shoal.internal", "x.shoal.internal", "X.Shoal.Internal.", "node-1.server.y.shoal.internal"] {
            assert!(is_reserved(name), "{name}");
        }
        for name in ["shoal.internal.example", "myshoal.internal", "internal", "api.example.com"] {
            assert!(!is_reserved(name), "{name}");
        }
    }

    proptest! {
        #[test]
        fn parses_every_identity(cluster: [u8; 16], node: u64, server: bool) {
            let role = if server { Role::Server } else { Role::Worker };
            let identity = NodeIdentity { cluster: ClusterId::from_bytes(cluster), node: NodeId(node), role };
            prop_assert_eq!(NodeIdentity::parse(&identity.name()), Some(identity));
            prop_assert!(identity.name().split('.').all(|label| label.len() <= 63));
        }
    }
}
