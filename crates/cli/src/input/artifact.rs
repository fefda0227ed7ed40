//! Local files of components, before they are uploaded.

use std::{collections::BTreeMap, path::PathBuf};

use api::v1::ArtifactFacts;
use bytes::Bytes;
use model::id::Digest;

/// A local file of a component.
#[derive(Debug, Clone)]
pub struct Artifact {
    pub path: PathBuf,
    pub facts: ArtifactFacts,
    /// Its bytes, where `path` is the directory of a site, a core module, or a remote source.
    pub packed: Option<Bytes>,
    /// For a site, the files from outside its directory.
    pub added: AddedFiles,
}

/// Local files by their path in a site.
pub type AddedFiles = BTreeMap<String, PathBuf>;

/// By digest.
pub type Artifacts = BTreeMap<Digest, Artifact>;
