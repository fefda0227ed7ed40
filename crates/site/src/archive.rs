//! The format of a site. It comes from a deployer, so every offset is checked once, when it is opened.
//!
//! ```text
//! "\0shoal-site-1\n"   files: u32
//! for each file, in order of path:   path, content, gzip, brotli: (offset: u32, length: u32)   tag: 16 bytes
//! the bytes that they point to
//! SHA-256 of everything before
//! ```
//!
//! Numbers are little-endian. A path has no first `/` and is in Unicode's form NFC. A compressed form of length 0 is absent.

use std::{borrow::Cow, collections::BTreeMap, fs::File, io, ops::Range, path::PathBuf, sync::Arc};

use bytes::Bytes;
use icu_normalizer::ComposingNormalizerBorrowed;
use sha2::{Digest as _, Sha256};

use crate::limits::{FILES_MAX, PATH_BYTES_MAX};

pub(crate) const MAGIC: &[u8] = b"\0shoal-site-1\n";
pub(crate) const HEADER_BYTES: usize = MAGIC.len() + 4;
pub(crate) const ENTRY_BYTES: usize = 4 * 8 + TAG_BYTES;
pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const CHECKSUM_BYTES: usize = 32;

/// A checked artifact. Clones share their bytes.
#[derive(Debug, Clone)]
pub struct Site {
    bytes: Bytes,
    files: usize,
    mounted: Arc<BTreeMap<String, MountedFile>>,
}

/// A file of a site that is stored outside the site's artifact. The file must never change.
#[derive(Debug, Clone)]
pub struct MountedFile {
    pub location: PathBuf,
    pub sha256: [u8; 32],
}

/// Why bytes are not a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SiteError {
    #[error("it is truncated, or its checksum does not match")]
    Checksum,
    #[error("its index is longer than the archive, or has more than {FILES_MAX} files")]
    Index,
    #[error("file {0} of its index lies outside the archive, or is out of order")]
    Entry(usize),
}

/// The forms in which a file is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Identity = 1,
    Gzip = 2,
    Brotli = 3,
}

/// One file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Entry<'a> {
    Packed { site: &'a Bytes, fields: &'a [u8] },
    Mounted { path: &'a str, file: &'a MountedFile },
}

/// Whether `bytes` are meant to be a site, by their beginning.
pub fn is_site(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

impl Site {
    /// The number of files in `bytes`.
    ///
    /// # Errors
    /// They are damaged.
    pub fn check(bytes: &[u8]) -> Result<usize, SiteError> {
        let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(SiteError::Checksum)?;
        if Sha256::digest(content)[..] != checksum[..] {
            return Err(SiteError::Checksum);
        }
        check_index(content)
    }

    /// Checks the index of `bytes`, but not their checksum, which takes a while.
    ///
    /// # Errors
    /// It points outside of them.
    pub fn open(bytes: Bytes) -> Result<Self, SiteError> {
        Ok(Self { files: check_index(&bytes)?, bytes, mounted: Arc::default() })
    }

    /// A site without files.
    pub fn empty() -> Self {
        Self { bytes: Bytes::from_static(&[0; HEADER_BYTES]), files: 0, mounted: Arc::default() }
    }

    /// The packed files together with `files`, whose paths have no leading `/`. A mounted file replaces a packed file with the same path.
    #[must_use]
    pub fn with_mounted<'a>(self, files: impl IntoIterator<Item = (&'a str, MountedFile)>) -> Self {
        Self { mounted: Arc::new(files.into_iter().map(|(path, file)| (normalized(path).into_owned(), file)).collect()), ..self }
    }

    /// Maps `file`, which nobody may change, so that responses are slices of the page cache.
    ///
    /// # Errors
    /// It cannot be mapped.
    pub fn map(file: &File) -> io::Result<Bytes> {
        // SAFETY: the caller owns the file, and replaces it only by renaming another.
        Ok(Bytes::from_owner(unsafe { memmap2::Mmap::map(file) }?))
    }

    /// Whether it has a file at `path`, which has no first `/`.
    pub fn has_file(&self, path: &str) -> bool {
        self.find(path).is_some()
    }

    /// The paths of its packed files, without a first `/`.
    pub fn packed_paths(&self) -> impl Iterator<Item = Cow<'_, str>> {
        entries(&self.bytes, self.files).iter().map(|fields| String::from_utf8_lossy(&self.bytes[range(fields, 0)]))
    }

    /// Whether the percent-encoded `url_path` names a file, a page or a directory of the site.
    pub fn has_files_at(&self, url_path: &[u8]) -> bool {
        let decoded = percent_encoding::percent_decode(url_path).decode_utf8_lossy();
        let path = normalized(decoded.trim_matches('/'));
        path.is_empty() || self.has_file(&path) || self.has_file(&format!("{path}.html")) || self.has_directory(&path)
    }

    fn has_directory(&self, path: &str) -> bool {
        let (entries, prefix) = (entries(&self.bytes, self.files), format!("{path}/"));
        let first = entries.partition_point(|fields| self.bytes[range(fields, 0)] < *prefix.as_bytes());
        entries.get(first).is_some_and(|fields| self.bytes[range(fields, 0)].starts_with(prefix.as_bytes()))
            || self.mounted.range(prefix.clone()..).next().is_some_and(|(path, _)| path.starts_with(&prefix))
    }

    pub(crate) fn find(&self, path: &str) -> Option<Entry<'_>> {
        match self.mounted.get_key_value(path) {
            Some((path, file)) => Some(Entry::Mounted { path, file }),
            None => Some(Entry::Packed { site: &self.bytes, fields: find_fields(&self.bytes, self.files, path)? }),
        }
    }
}

/// `path` in the form NFC. Macs store `é` as two characters, and pages write it as one.
pub(crate) fn normalized(path: &str) -> Cow<'_, str> {
    if path.is_ascii() { path.into() } else { ComposingNormalizerBorrowed::new_nfc().normalize(path) }
}

/// Whether `bytes` are a site with a home page.
pub fn has_index(bytes: &[u8]) -> bool {
    check_index(bytes).is_ok_and(|files| find_fields(bytes, files, "index.html").is_some())
}

/// Sorted by path.
fn entries(bytes: &[u8], files: usize) -> &[[u8; ENTRY_BYTES]] {
    bytes[HEADER_BYTES..][..files * ENTRY_BYTES].as_chunks().0
}

fn find_fields<'a>(bytes: &'a [u8], files: usize, path: &str) -> Option<&'a [u8]> {
    let entries = entries(bytes, files);
    let at = entries.binary_search_by(|fields| bytes[range(fields, 0)].cmp(path.as_bytes())).ok()?;
    Some(&entries[at])
}

impl<'a> Entry<'a> {
    pub(crate) fn path(self) -> &'a str {
        match self {
            Self::Packed { site, fields } => std::str::from_utf8(&site[range(fields, 0)]).unwrap_or_default(),
            Self::Mounted { path, .. } => path,
        }
    }

    pub(crate) fn has(self, encoding: Encoding) -> bool {
        encoding == Encoding::Identity || matches!(self, Self::Packed { fields, .. } if !range(fields, encoding as usize).is_empty())
    }

    pub(crate) fn content(self, encoding: Encoding) -> io::Result<Bytes> {
        match self {
            Self::Packed { site, fields } => Ok(site.slice(range(fields, encoding as usize))),
            // Mapped for each response: the kernel limits the mappings of a process, and a component may have 1,000 files.
            Self::Mounted { file, .. } => Site::map(&File::open(&file.location)?),
        }
    }

    /// The beginning of the SHA-256 of its content.
    pub(crate) fn tag(self) -> &'a [u8] {
        match self {
            Self::Packed { fields, .. } => &fields[ENTRY_BYTES - TAG_BYTES..],
            Self::Mounted { file, .. } => &file.sha256[..TAG_BYTES],
        }
    }
}

fn check_index(bytes: &[u8]) -> Result<usize, SiteError> {
    let files =
        bytes.strip_prefix(MAGIC).filter(|rest| rest.len() >= 4).map(number).filter(|files| *files <= FILES_MAX).ok_or(SiteError::Index)?;
    let index = bytes[HEADER_BYTES..].get(..files * ENTRY_BYTES).ok_or(SiteError::Index)?;
    let mut before: &[u8] = &[];
    for (at, fields) in index.as_chunks::<ENTRY_BYTES>().0.iter().enumerate() {
        let is_inside = (0..4).all(|field| bytes.get(range(fields, field)).is_some());
        // With a longer path a small artifact could make this loop read gigabytes.
        let path = bytes.get(range(fields, 0)).filter(|path| is_inside && path.len() <= PATH_BYTES_MAX && *path > before);
        before = path.filter(|path| std::str::from_utf8(path).is_ok()).ok_or(SiteError::Entry(at))?;
    }
    Ok(files)
}

fn range(fields: &[u8], field: usize) -> Range<usize> {
    let offset = number(&fields[field * 8..]);
    offset..offset.saturating_add(number(&fields[field * 8 + 4..]))
}

fn number(bytes: &[u8]) -> usize {
    bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize)
}
