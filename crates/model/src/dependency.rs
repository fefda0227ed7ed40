//! `uses`: libraries that satisfy the WIT imports of a component, and the composition that a node compiles. See docs/design/composition.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// Starts the bytes of a [`Composition`]. No component or site starts so.
const MAGIC: &[u8] = b"shoal composition 1\n";

/// A group of the component's access that a dependency may inherit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Group {
    /// Outgoing HTTP and sockets.
    Egress,
    /// Variables, arguments, `config` and secrets.
    Env,
    /// `files` and the Volume.
    Files,
    /// The key-value interfaces.
    Stores,
}

/// A component with its dependencies. Its digest stands for the code in revisions, so its encoding must never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Composition {
    /// The artifact of `source`.
    pub main: Digest,
    /// By the keys of `uses`.
    pub uses: BTreeMap<String, Wiring>,
}

/// One dependency of a [`Composition`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wiring {
    /// Its artifact.
    pub digest: Digest,
    /// The export that takes the place of the import's own name.
    pub export: Option<String>,
    /// What it may use.
    pub inherit: BTreeSet<Group>,
}

impl Group {
    /// What it lets a dependency use of its component.
    pub fn access(self) -> &'static str {
        match self {
            Self::Egress => "egress rules and links",
            Self::Env => "environment, config and secrets",
            Self::Files => "files and Volume",
            Self::Stores => "Stores",
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Egress => "egress",
            Self::Env => "env",
            Self::Files => "files",
            Self::Stores => "stores",
        })
    }
}

impl Composition {
    /// What a worker downloads under [`Self::digest`].
    pub fn to_bytes(&self) -> Vec<u8> {
        [MAGIC, &serde_json::to_vec(self).expect("a composition has string keys only")].concat()
    }

    /// `None` for any other artifact.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let composition: Self = serde_json::from_slice(bytes.strip_prefix(MAGIC)?).ok()?;
        (composition.uses.len() <= crate::limits::DEPENDENCIES_MAX).then_some(composition)
    }

    /// The key of its compiled code.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.to_bytes())
    }

    /// The artifacts of the main component and then of each dependency.
    pub fn parts(&self) -> impl Iterator<Item = Digest> {
        [self.main].into_iter().chain(self.uses.values().map(|wiring| wiring.digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_composition_is_fixed() {
        let (main, part) = (Digest([1; 32]), Digest([2; 32]));
        let wiring = Wiring { digest: part, export: None, inherit: [Group::Stores, Group::Egress].into() };
        let composition = Composition { main, uses: [("acme:geo".to_owned(), wiring)].into() };
        let json =
            format!(r#"{{"main":"{main}","uses":{{"acme:geo":{{"digest":"{part}","export":null,"inherit":["egress","stores"]}}}}}}"#);
        assert_eq!(String::from_utf8_lossy(&composition.to_bytes()), format!("shoal composition 1\n{json}"));
        assert_eq!(Composition::from_bytes(&composition.to_bytes()), Some(composition));
        assert_eq!(Composition::from_bytes(json.as_bytes()), None);
    }
}
