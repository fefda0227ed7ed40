//! `signatures` of the Cluster, and what a client sends to meet them. Verifies nothing: admission does.

use serde::{Deserialize, Serialize};

use crate::{
    id::Name,
    kinds::shape::{Shape, record},
};

/// How the `SubjectPublicKeyInfo` of every uncompressed P-256 key begins (RFC 5480).
const P256_PREFIX: &[u8] = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";

record! {
    /// A key whose cosign signatures admit components.
    pub SIGNER "Signer" as Signer {
        /// The text of `cosign.pub`: an ECDSA P-256 key in PEM.
        "key": Shape::Text; required() => key: String,
        /// The namespaces that require the signature. Defaults to all namespaces.
        "namespaces": Shape::List(&Shape::Name) => optional namespaces: Vec<Name>,
    }
}

impl Signer {
    /// Whether components of `namespace` need a signature, of this key or of another one that covers it.
    pub fn covers(&self, namespace: &Name) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }

    /// The point on the curve; `None` for anything but a public P-256 key.
    pub fn point(&self) -> Option<Vec<u8>> {
        let body = self.key.trim().strip_prefix("-----BEGIN PUBLIC KEY-----")?.strip_suffix("-----END PUBLIC KEY-----")?;
        let der = data_encoding::BASE64.decode(body.split_whitespace().collect::<String>().as_bytes()).ok()?;
        der.strip_prefix(P256_PREFIX).filter(|point| point.len() == 65).map(<[u8]>::to_vec)
    }
}

/// A cosign signature, with everything that leads from it to the digests of components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Signature {
    /// The signed OCI manifest or index as its registry has it, and after an index the manifest that it lists.
    pub manifests: Vec<String>,
    /// What was signed, in base64.
    pub payload: String,
    /// Of a DSSE envelope; none for a simple signing payload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_type: Option<String>,
    /// In base64.
    pub signature: String,
}
