//! Payloads of commands and records that carry the names of their fields, inside the positional encoding of bincode.
//!
//! A payload type omits its default values, so that a new field changes no existing bytes and no state hash. It rejects unknown
//! fields, so that an older program stops instead of diverging. A new field still needs a schema.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
    ser::Error as _,
};

/// A value that is encoded as one byte string with CBOR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named<T>(pub T);

impl<T: Serialize> Serialize for Named<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        ciborium::into_writer(&self.0, &mut bytes).map_err(S::Error::custom)?;
        bytes.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Named<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Vec::<u8>::deserialize(deserializer)?;
        ciborium::from_reader(bytes.as_slice()).map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Earlier {
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Later {
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
    }

    fn encode(value: impl Serialize) -> Vec<u8> {
        bincode::serde::encode_to_vec(Named(value), bincode::config::standard()).unwrap()
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
        bincode::serde::decode_from_slice(bytes, bincode::config::standard()).ok().map(|(Named(value), _)| value)
    }

    #[test]
    fn a_new_field_changes_only_the_values_that_use_it() {
        let earlier = encode(Earlier { name: "a".into() });
        assert_eq!(earlier, b"\x08\xa1\x64name\x61a");
        assert_eq!(encode(Later { name: "a".into(), limit: None }), earlier);
        assert_eq!(decode(&earlier), Some(Later { name: "a".into(), limit: None }));
        assert_eq!(decode::<Earlier>(&encode(Later { name: "a".into(), limit: Some(1) })), None);
    }
}
