//! The engine archive: a gzipped tar file whose manifest has the digest of every other file. It is the same on all platforms.

use std::{collections::BTreeMap, io::Read as _};

use anyhow::{Context as _, Result, bail, ensure};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use model::id::Digest;
use serde::{Deserialize, Serialize};

const MANIFEST: &str = "manifest.json";

/// An archive is verified in memory. The engines of a release need less than a tenth of this limit.
pub const BYTES_MAX: u64 = 512 << 20;

/// Contents by relative path.
pub type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug, PartialEq, Eq)]
pub struct Archive {
    /// The version of Shoal that packed it.
    pub version: String,
    pub files: Files,
}

#[derive(Serialize, Deserialize)]
struct Manifest {
    version: String,
    sha256: BTreeMap<String, String>,
}

impl Archive {
    /// The result depends only on the names and contents of the files.
    pub fn encode(mut self) -> Result<Vec<u8>> {
        let manifest = Manifest { version: self.version, sha256: digests(&self.files) };
        self.files.insert(MANIFEST.to_owned(), serde_json::to_vec_pretty(&manifest)?);
        write_tar(&self.files)
    }

    /// Fails unless the files are exactly the files of the manifest.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut files = read_tar(bytes)?;
        let manifest = files.remove(MANIFEST).with_context(|| format!("it has no {MANIFEST}"))?;
        let manifest: Manifest = serde_json::from_slice(&manifest).with_context(|| format!("its {MANIFEST} is invalid"))?;
        let found = digests(&files);
        if let Some(path) = manifest.sha256.keys().chain(found.keys()).find(|path| manifest.sha256.get(*path) != found.get(*path)) {
            bail!("the file {path:?} does not match {MANIFEST}");
        }
        Ok(Self { version: manifest.version, files })
    }
}

fn digests(files: &Files) -> BTreeMap<String, String> {
    files.iter().map(|(path, content)| (path.clone(), Digest::of(content).hex())).collect()
}

fn write_tar(files: &Files) -> Result<Vec<u8>> {
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::best()));
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, path, content.as_slice())?;
    }
    Ok(builder.into_inner()?.finish()?)
}

fn read_tar(bytes: &[u8]) -> Result<Files> {
    let mut unpacked = Vec::new();
    // Safari decompresses a download.
    let is_plain_tar = bytes.get(257..262) == Some(b"ustar");
    if !is_plain_tar {
        GzDecoder::new(bytes).take(BYTES_MAX + 1).read_to_end(&mut unpacked).context("it is not a complete gzip file")?;
        ensure!(unpacked.len() as u64 <= BYTES_MAX, "it unpacks to more than {} MiB", BYTES_MAX >> 20);
    }
    let mut files = Files::new();
    for entry in tar::Archive::new(if is_plain_tar { bytes } else { &unpacked }).entries()? {
        let mut entry = entry.ok().context("it is not a complete tar file")?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        if entry.header().entry_type().is_dir() {
            continue;
        }
        let stays_inside = path.split('/').all(|part| !["", ".", ".."].contains(&part));
        ensure!(stays_inside && entry.header().entry_type().is_file(), "{path:?} is not a regular file with a relative path");
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        files.insert(path, content);
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive() -> Archive {
        Archive { version: "1.2.3".to_owned(), files: [("a/b".to_owned(), b"code".to_vec()), ("c/".repeat(80) + "d", Vec::new())].into() }
    }

    #[test]
    fn only_the_complete_archive_is_read() {
        let bytes = archive().encode().unwrap();
        assert_eq!(Archive::decode(&bytes).unwrap(), archive());
        assert!((0..bytes.len()).all(|length| Archive::decode(&bytes[..length]).is_err()));
        let mut plain = Vec::new();
        GzDecoder::new(bytes.as_slice()).read_to_end(&mut plain).unwrap();
        assert_eq!(Archive::decode(&plain).unwrap(), archive());
    }

    #[test]
    fn a_changed_added_or_missing_file_is_named() {
        for (path, content) in [("a/b", Some("other")), ("a/new", Some("")), ("a/b", None), (MANIFEST, None)] {
            let mut files = read_tar(&archive().encode().unwrap()).unwrap();
            files.remove(path);
            files.extend(content.map(|content| (path.to_owned(), content.into())));
            assert!(Archive::decode(&write_tar(&files).unwrap()).unwrap_err().to_string().contains(path));
        }
    }

    #[test]
    fn links_and_paths_that_leave_the_archive_are_refused() {
        for (path, kind) in [("a/../../b", tar::EntryType::Regular), ("/a", tar::EntryType::Regular), ("a", tar::EntryType::Symlink)] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_cksum();
            assert!(read_tar(header.as_bytes()).unwrap_err().to_string().contains("not a regular file"), "{path}");
        }
    }
}
