//! The artifacts of a backup in S3: one encrypted object each, in `artifacts/NAME/` beside the backup `NAME`.
//!
//! An artifact that an earlier backup has is copied within the bucket. So no artifact is uploaded twice, and yet a lifecycle rule that
//! expires objects by age takes none from a newer backup.

use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Read},
};

use bootstrap::backup::{CHUNK_BYTES_MAX, Decryptor, Encryptor, digest_of};
use cli::{progress_bar::ProgressBar, s3::Object};
use model::id::Digest;
use transport::ClusterKey;

const DIRECTORY: &str = "artifacts";

pub(super) struct BucketArtifacts<'a> {
    backup: &'a Object,
    key: &'a ClusterKey,
    /// By name. Listed at the first artifact.
    earlier: Option<BTreeMap<String, Object>>,
    uploaded: Vec<(Object, Digest)>,
}

/// Whether `key` has the form of an artifact of a backup.
pub(super) fn is_artifact(key: &str) -> bool {
    matches!(key.rsplit('/').collect::<Vec<_>>()[..], [name, _, DIRECTORY, ..] if name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

impl<'a> BucketArtifacts<'a> {
    pub(super) fn new(backup: &'a Object, key: &'a ClusterKey) -> Self {
        Self { backup, key, earlier: None, uploaded: Vec::new() }
    }

    /// Returns the path of its object, relative to the directory of the backup. Reads `content` only to upload it.
    pub(super) fn store(&mut self, digest: Digest, mut content: impl Read) -> io::Result<String> {
        // Keyed, so that a listing does not tell what the cluster runs.
        let name = Digest(self.key.fingerprint(&digest.0)).hex();
        let path = format!("{DIRECTORY}/{}/{name}", self.backup.name());
        let object = self.backup.beside(&path)?;
        if self.earlier.is_none() {
            self.earlier = Some(self.backup.beside(DIRECTORY)?.newest_by_name()?);
        }
        let earlier = self.earlier.as_ref().and_then(|earlier| earlier.get(&name));
        // An object that is damaged, archived or has just expired must not fail every later backup.
        if earlier.is_some_and(|earlier| {
            earlier.clone().download().and_then(|from| self.verify(from, digest)).and_then(|()| object.copy_from(earlier)).is_ok()
        }) {
            return Ok(path);
        }
        let mut out = BufWriter::with_capacity(CHUNK_BYTES_MAX, Encryptor::begin(object.upload()?, self.key)?);
        io::copy(&mut content, &mut out)?;
        out.into_inner()?.finish()?.complete()?;
        self.uploaded.push((object, digest));
        Ok(path)
    }

    /// Verifies the uploaded objects. The source of each copy was verified before.
    pub(super) fn read_back(&self, progress: &ProgressBar) -> io::Result<()> {
        self.uploaded.iter().try_for_each(|(object, digest)| self.verify(object.clone().download()?.with_progress(progress), *digest))
    }

    fn verify(&self, from: impl Read, digest: Digest) -> io::Result<()> {
        let found = digest_of(Decryptor::open(from, self.key)?)?;
        if found == digest { Ok(()) } else { Err(io::Error::other(format!("artifact {digest} does not match its digest"))) }
    }
}
