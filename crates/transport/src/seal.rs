//! Encrypts secrets with the cluster key before they enter the replicated log.

use std::{fmt, path::Path, str::FromStr};

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{
    files::{self, FileError},
    limits::FILE_BYTES_MAX,
    text::{self, InvalidText},
};

/// Includes the format version.
const FILE_PREFIX: &str = "shoal-cluster-key-1 ";

/// Format version; the first byte of [`Sealed`].
const LAYOUT: u8 = 1;

const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;

/// Bytes before the ciphertext: version, key id, context, nonce and wrapped key, nonce.
const HEAD_BYTES: usize = 1 + 8 + 8 + NONCE_LEN + KEY_BYTES + TAG_BYTES + NONCE_LEN;

/// Never contains key material or secrets.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    #[error("it was encrypted with the cluster key {sealed_with}, this node holds {held}")]
    WrongClusterKey {
        sealed_with: KeyId,
        /// The key of this node.
        held: KeyId,
    },
    /// The key is right, but the context is not.
    #[error("it was not encrypted for {place}: it belongs to another secret or another version")]
    WrongContext { place: String },
    /// The data was changed.
    #[error("the encrypted value for {place} was changed or is damaged")]
    Damaged { place: String },
    #[error("these bytes are not an encrypted value that this version can read")]
    Layout,
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{path} does not hold a cluster key")]
    NotAClusterKey { path: String },
}

/// Not secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId([u8; 8]);

impl KeyId {
    /// From its stored form.
    pub const fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(bytes)
    }

    /// For storage.
    pub const fn to_bytes(self) -> [u8; 8] {
        self.0
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&text::encode(&self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "KeyId({self})")
    }
}

impl FromStr for KeyId {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        text::decode("a key's id", text).map(Self)
    }
}

/// The secret and version that a sealed text belongs to. It opens only there, so write access to the log does not allow
/// replacing one secret with another or with an older version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealContext<'a> {
    /// Such as `secret/default/db`.
    pub id: &'a str,
    pub version: u64,
}

impl SealContext<'_> {
    /// Unambiguous, because the number has a fixed length.
    fn bytes(&self) -> Vec<u8> {
        [b"shoal sealed place\0".as_slice(), &self.version.to_be_bytes(), self.id.as_bytes()].concat()
    }

    fn digest(&self) -> [u8; 8] {
        prefix(&self.bytes())
    }
}

impl fmt::Display for SealContext<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} version {}", self.id, self.version)
    }
}

/// 256 random bits, which every server keeps in a file and never in the log. Zeroed on drop.
#[derive(Clone)]
pub struct ClusterKey(Zeroizing<[u8; KEY_BYTES]>);

impl ClusterKey {
    pub fn random() -> Self {
        Self(Zeroizing::new(text::random()))
    }

    pub fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// To send it to a new server, over mutual TLS only.
    pub fn to_bytes(&self) -> Zeroizing<[u8; KEY_BYTES]> {
        self.0.clone()
    }

    pub fn id(&self) -> KeyId {
        KeyId(prefix(&Zeroizing::new([b"shoal cluster key id\0".as_slice(), self.0.as_slice()].concat())))
    }

    /// Reads the file of [`ClusterKey::write`]. Fails if group or others have access.
    pub fn read(path: &Path) -> Result<Self, SealError> {
        let bytes = Zeroizing::new(files::read_private(path, FILE_BYTES_MAX)?);
        let no_key = || SealError::NotAClusterKey { path: path.display().to_string() };
        let text = std::str::from_utf8(&bytes).map_err(|_| no_key())?;
        let text = text.trim_end().strip_prefix(FILE_PREFIX).ok_or_else(no_key)?;
        Ok(Self::from_bytes(text::decode("a cluster key", text).map_err(|_| no_key())?))
    }

    /// Writes a file with mode 600.
    pub fn write(&self, path: &Path) -> Result<(), SealError> {
        let key = Zeroizing::new(text::encode(self.0.as_slice()));
        Ok(files::write_private(path, Zeroizing::new(format!("{FILE_PREFIX}{}\n", *key)).as_bytes())?)
    }

    /// A keyed hash: equal texts have equal fingerprints, and without the key they cannot be guessed.
    pub fn fingerprint(&self, text: &[u8]) -> [u8; 32] {
        let own = Zeroizing::new([b"shoal mark of a text\0".as_slice(), self.0.as_slice()].concat());
        let key = hmac::Key::new(hmac::HMAC_SHA256, Sha256::digest(&*own).as_slice());
        hmac::sign(&key, text).as_ref().try_into().expect("a mark has the length of a sha256")
    }

    /// Encrypts `text` with a new data key, which the cluster key wraps. Changing the cluster key then requires only
    /// new wrapping.
    pub fn seal(&self, text: &[u8], place: SealContext<'_>) -> Sealed {
        let data_key = Zeroizing::new(text::random::<KEY_BYTES>());
        let key_id = self.id();
        let place_digest = place.digest();
        let associated = associated(key_id, &place);
        let key_nonce = text::random();
        let nonce = text::random();
        let mut wrapped_key = data_key.to_vec();
        encrypt(&self.0, key_nonce, &associated, &mut wrapped_key);
        // Reserves space for the tag, because a reallocation would leave a copy of the text in memory.
        let mut ciphertext = Vec::with_capacity(text.len() + TAG_BYTES);
        ciphertext.extend_from_slice(text);
        encrypt(&data_key, nonce, &associated, &mut ciphertext);
        let wrapped_key = wrapped_key.try_into().expect("a wrapped key has the length of a key and a tag");
        Sealed { key_id, place: place_digest, key_nonce, wrapped_key, nonce, ciphertext }
    }

    /// Fails for another cluster key, another context, or changed data.
    pub fn open(&self, sealed: &Sealed, place: SealContext<'_>) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let held = self.id();
        if sealed.key_id != held {
            return Err(SealError::WrongClusterKey { sealed_with: sealed.key_id, held });
        }
        if sealed.place != place.digest() {
            return Err(SealError::WrongContext { place: place.to_string() });
        }
        let damaged = || SealError::Damaged { place: place.to_string() };
        let associated = associated(held, &place);
        let data_key = decrypt(&self.0, sealed.key_nonce, &associated, &sealed.wrapped_key).ok_or_else(damaged)?;
        let data_key: Zeroizing<[u8; KEY_BYTES]> = Zeroizing::new(data_key.as_slice().try_into().map_err(|_| damaged())?);
        decrypt(&data_key, sealed.nonce, &associated, &sealed.ciphertext).ok_or_else(damaged)
    }
}

/// In constant time.
impl PartialEq for ClusterKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(other.0.as_slice()).into()
    }
}

impl Eq for ClusterKey {}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ClusterKey({})", self.id())
    }
}

/// A sealed text in the log and in snapshots. Serialized as bytes, or as base64 in human-readable formats.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sealed {
    key_id: KeyId,
    place: [u8; 8],
    key_nonce: [u8; NONCE_LEN],
    wrapped_key: [u8; KEY_BYTES + TAG_BYTES],
    nonce: [u8; NONCE_LEN],
    ciphertext: Vec<u8>,
}

impl Sealed {
    pub fn key_id(&self) -> KeyId {
        self.key_id
    }

    /// Format version, key id, context, nonce and wrapped data key, nonce and ciphertext.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { key_id, place, key_nonce, wrapped_key, nonce, ciphertext } = self;
        [&[LAYOUT], key_id.0.as_slice(), place, key_nonce, wrapped_key, nonce, ciphertext].concat()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SealError> {
        if bytes.len() < HEAD_BYTES + TAG_BYTES || bytes[0] != LAYOUT {
            return Err(SealError::Layout);
        }
        let mut rest = &bytes[1..];
        let key_id = KeyId(take(&mut rest)?);
        let place = take(&mut rest)?;
        let key_nonce = take(&mut rest)?;
        let wrapped_key = take(&mut rest)?;
        let nonce = take(&mut rest)?;
        Ok(Self { key_id, place, key_nonce, wrapped_key, nonce, ciphertext: rest.to_vec() })
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Sealed({} bytes with {})", self.ciphertext.len().saturating_sub(TAG_BYTES), self.key_id)
    }
}

impl Serialize for Sealed {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            return to.serialize_str(&data_encoding::BASE64.encode(&self.to_bytes()));
        }
        to.serialize_bytes(&self.to_bytes())
    }
}

impl<'de> Deserialize<'de> for Sealed {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() { from.deserialize_str(Bytes) } else { from.deserialize_byte_buf(Bytes) }
    }
}

/// Accepts bytes and base64.
struct Bytes;

impl de::Visitor<'_> for Bytes {
    type Value = Sealed;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an encrypted value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Sealed, E> {
        let bytes = data_encoding::BASE64.decode(text.as_bytes()).map_err(|_| E::custom(SealError::Layout))?;
        self.visit_bytes(&bytes)
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Sealed, E> {
        Sealed::from_bytes(bytes).map_err(E::custom)
    }
}

/// Authenticated by both encryptions.
fn associated(key_id: KeyId, place: &SealContext<'_>) -> Vec<u8> {
    [&[LAYOUT], key_id.0.as_slice(), &place.bytes()].concat()
}

/// Random 96-bit nonces are safe for 2^32 texts per key. A data key encrypts one text; the cluster key wraps one key
/// per version of a secret.
fn encrypt(key: &[u8; KEY_BYTES], nonce: [u8; NONCE_LEN], associated: &[u8], text: &mut Vec<u8>) {
    let sealed = cipher(key).seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(associated), text);
    sealed.expect("a text below 64 GiB can be encrypted");
}

fn decrypt(key: &[u8; KEY_BYTES], nonce: [u8; NONCE_LEN], associated: &[u8], ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(ciphertext.to_vec());
    let opened = cipher(key).open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(associated), bytes.as_mut_slice());
    let length = opened.ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("32 bytes are a key of AES-256"))
}

fn prefix(bytes: &[u8]) -> [u8; 8] {
    let digest: [u8; 32] = Sha256::digest(bytes).into();
    let mut prefix = [0; 8];
    prefix.copy_from_slice(&digest[..8]);
    prefix
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], SealError> {
    let (first, after) = rest.split_first_chunk().ok_or(SealError::Layout)?;
    *rest = after;
    Ok(*first)
}

#[cfg(test)]
mod tests;
