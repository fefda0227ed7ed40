//! Encrypts a backup file as a stream.
//!
//! ```text
//! "SHOALEN1" | data key | chunk … | empty chunk            each after its length, as 4 bytes in big-endian order
//! ```
//!
//! The data key is random for each file, and sealed with the cluster key. Chunks use AES-256-GCM with their index as the nonce, so a
//! chunk that was changed, moved, removed or taken from another file is detected. The empty chunk authenticates the end.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use transport::{ClusterKey, SealContext, SealError, Sealed};
use zeroize::Zeroizing;

use crate::backup::format::CHUNK_BYTES_MAX;

/// The first bytes of an encrypted file. Includes the format version.
pub const ENCRYPTED_MAGIC: &[u8; 8] = b"SHOALEN1";

const KEY_CONTEXT: SealContext<'static> = SealContext { id: "snapshot", version: 1 };

/// A file without [`Encryptor::finish`] counts as truncated.
pub struct Encryptor<W> {
    out: W,
    cipher: Cipher,
}

/// Returns authenticated bytes only.
pub struct Decryptor<R> {
    from: R,
    cipher: Cipher,
    unread: VecDeque<u8>,
    has_ended: bool,
}

struct Cipher {
    key: LessSafeKey,
    chunks: u64,
}

impl<W: Write> Encryptor<W> {
    /// # Errors
    /// `out` cannot be written.
    pub fn begin(mut out: W, key: &ClusterKey) -> io::Result<Self> {
        let data_key = Zeroizing::new(transport::random::<32>());
        out.write_all(ENCRYPTED_MAGIC)?;
        write_frame(&mut out, &key.seal(data_key.as_slice(), KEY_CONTEXT).to_bytes())?;
        Ok(Self { out, cipher: Cipher::new(data_key.as_slice())? })
    }

    /// # Errors
    /// The output cannot be written.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(CHUNK_BYTES_MAX).try_for_each(|chunk| self.write_chunk(chunk))
    }

    /// # Errors
    /// The output cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_chunk(&[])?;
        Ok(self.out)
    }

    fn write_chunk(&mut self, text: &[u8]) -> io::Result<()> {
        let mut chunk = Vec::with_capacity(text.len() + MAX_TAG_LEN);
        chunk.extend_from_slice(text);
        let nonce = self.cipher.next_nonce();
        self.cipher.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut chunk).expect("a chunk is below the size limit of AES-GCM");
        write_frame(&mut self.out, &chunk)
    }
}

/// Each write becomes a chunk, so small writes need a buffer.
impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<R: Read> Decryptor<R> {
    /// # Errors
    /// `InvalidInput` for another cluster key; `InvalidData`, here and in `read`, for a file that is damaged or not encrypted.
    pub fn open(mut from: R, key: &ClusterKey) -> io::Result<Self> {
        let mut magic = [0; ENCRYPTED_MAGIC.len()];
        read_exact(&mut from, &mut magic)?;
        if &magic != ENCRYPTED_MAGIC {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "this is not an encrypted snapshot from `shoal snapshot save`"));
        }
        match Sealed::from_bytes(&read_frame(&mut from)?).and_then(|sealed| key.open(&sealed, KEY_CONTEXT)) {
            Ok(data_key) => Ok(Self { from, cipher: Cipher::new(&data_key)?, unread: VecDeque::new(), has_ended: false }),
            Err(SealError::WrongClusterKey { sealed_with, held }) => {
                let message = format!("the snapshot is encrypted with cluster key {sealed_with}, but the key file contains key {held}");
                Err(io::Error::new(io::ErrorKind::InvalidInput, message))
            }
            Err(_) => Err(damaged("its header was changed")),
        }
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let mut chunk = read_frame(&mut self.from)?;
        let nonce = self.cipher.next_nonce();
        let length =
            self.cipher.key.open_in_place(nonce, Aad::empty(), &mut chunk).map_err(|_| damaged("its contents were changed"))?.len();
        if length == 0 && self.from.read(&mut [0])? > 0 {
            return Err(damaged("it has data after its end"));
        }
        chunk.truncate(length);
        self.unread = chunk.into();
        self.has_ended = length == 0;
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !self.has_ended {
            self.read_chunk()?;
        }
        self.unread.read(buffer)
    }
}

impl Cipher {
    fn new(data_key: &[u8]) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_256_GCM, data_key).map_err(|_| damaged("its data key is invalid"))?;
        Ok(Self { key: LessSafeKey::new(key), chunks: 0 })
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[NONCE_LEN - 8..].copy_from_slice(&self.chunks.to_be_bytes());
        self.chunks += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

fn write_frame(out: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(frame.len()).map_err(io::Error::other)?.to_be_bytes())?;
    out.write_all(frame)
}

fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    read_exact(from, &mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > CHUNK_BYTES_MAX + MAX_TAG_LEN {
        return Err(damaged("a chunk exceeds the size limit"));
    }
    let mut frame = vec![0; length];
    read_exact(from, &mut frame)?;
    Ok(frame)
}

fn read_exact(from: &mut impl Read, bytes: &mut [u8]) -> io::Result<()> {
    from.read_exact(bytes).map_err(|error| if error.kind() == io::ErrorKind::UnexpectedEof { damaged("it is truncated") } else { error })
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot is damaged: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 32] = [7; 32];

    fn encrypt(pieces: &[&[u8]]) -> Vec<u8> {
        let mut encryptor = Encryptor::begin(Vec::new(), &ClusterKey::from_bytes(KEY)).expect("written to memory");
        pieces.iter().try_for_each(|piece| encryptor.append(piece)).and_then(|()| encryptor.finish()).expect("written to memory")
    }

    fn decrypt(file: &[u8], key: [u8; 32]) -> Result<Vec<u8>, io::ErrorKind> {
        let mut text = Vec::new();
        Decryptor::open(file, &ClusterKey::from_bytes(key))
            .and_then(|mut from| from.read_to_end(&mut text))
            .map_err(|error| error.kind())?;
        Ok(text)
    }

    /// Later releases must read existing backups. An independent implementation wrote these bytes.
    #[test]
    fn format_is_stable() {
        let hex = "53484f414c454e3100000089014dd2d9e88d2a20d88134e7ccd46d3cbc000000000000000000000005a5a39d06924c4f4af1\
            de516f0836665a13530d4c097c27cc92eaba011e910c2e1f976bfc69600e631ec55fbbd0a8225e0000000000000000000000\
            067252606b1950336e29d9e5d55a101968b5e3209badcdb3450ec059a7a1cf05d2d6f8b1afc8a7f8649c89250a01cdf1f400\
            000013351c5f61f72b358619988399b6126075938e8e00000010389c1f7628fbc10c1b90b91261087bc4";
        let file: Vec<u8> = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect();
        assert_eq!(decrypt(&file, KEY), Ok(b"one".to_vec()));
    }

    #[test]
    fn only_the_same_key_decrypts() {
        for size in [0, 1, CHUNK_BYTES_MAX, 2 * CHUNK_BYTES_MAX + 1] {
            let text = vec![1; size];
            let file = encrypt(&[b"", &text]);
            assert!(decrypt(&file, KEY) == Ok(text), "{size}");
            assert_eq!(decrypt(&file, [8; 32]), Err(io::ErrorKind::InvalidInput));
        }
    }

    #[test]
    fn every_changed_byte_and_every_truncation_is_detected() {
        let file = encrypt(&[b"one", b"two"]);
        for at in 0..file.len() {
            assert_eq!(decrypt(&file[..at], KEY), Err(io::ErrorKind::InvalidData), "cut at {at}");
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(decrypt(&changed, KEY).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn chunks_are_bound_to_their_file_and_position() {
        let frames = || {
            let file = encrypt(&[b"one", b"two"]);
            let mut rest = &file[ENCRYPTED_MAGIC.len()..];
            [(); 4].map(|()| read_frame(&mut rest).expect("a frame"))
        };
        let frames = [frames(), frames()].concat();
        let is_valid = |order: &[usize]| {
            let mut file = ENCRYPTED_MAGIC.to_vec();
            order.iter().try_for_each(|index| write_frame(&mut file, &frames[*index])).expect("written to memory");
            decrypt(&file, KEY).is_ok()
        };
        assert!(is_valid(&[0, 1, 2, 3]));
        for order in [[0, 2, 1, 3].as_slice(), &[0, 1, 3], &[0, 1, 1, 3], &[0, 5, 2, 3], &[0, 1, 2, 3, 3]] {
            assert!(!is_valid(order), "{order:?}");
        }
    }
}
