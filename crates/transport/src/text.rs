//! Base32 in lower case without padding: easy to copy and valid in DNS names.

use data_encoding::{Encoding, Specification};
use std::sync::LazyLock;

/// No similar characters, none special to shells or DNS.
static ALPHABET: LazyLock<Encoding> = LazyLock::new(|| {
    let mut alphabet = Specification::new();
    alphabet.symbols.push_str("abcdefghijklmnopqrstuvwxyz234567");
    alphabet.encoding().expect("32 different symbols are an alphabet")
});

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} has {characters} of the characters a-z and 2-7")]
pub struct InvalidText {
    /// What was parsed.
    pub what: &'static str,
    /// The expected number of characters.
    pub characters: usize,
}

pub(crate) fn encode(bytes: &[u8]) -> String {
    ALPHABET.encode(bytes)
}

/// Fails unless `text` encodes exactly `N` bytes.
pub(crate) fn decode<const N: usize>(what: &'static str, text: &str) -> Result<[u8; N], InvalidText> {
    let characters = (N * 8).div_ceil(5);
    let wrong = InvalidText { what, characters };
    if text.len() != characters {
        return Err(wrong);
    }
    let mut bytes = [0; N];
    match ALPHABET.decode_mut(text.as_bytes(), &mut bytes) {
        Ok(length) if length == N => Ok(bytes),
        _ => Err(wrong),
    }
}

/// Random bytes from the operating system, for secrets.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    // No key can be generated without random bytes.
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes).expect("the system gives random bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decodes_encoded_bytes(bytes: [u8; 16]) {
            prop_assert_eq!(decode::<16>("it", &encode(&bytes)), Ok(bytes));
        }

        #[test]
        fn encoding_is_unique(text in "[a-z2-7]{26}") {
            if let Ok(bytes) = decode::<16>("it", &text) {
                prop_assert_eq!(encode(&bytes), text);
            }
        }

        #[test]
        fn rejects_arbitrary_text(text in ".*") {
            if let Ok(bytes) = decode::<16>("it", &text) {
                prop_assert_eq!(encode(&bytes), text);
            }
        }
    }
}
