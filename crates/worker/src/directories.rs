//! Paths inside the data directory that a worker uses.

use std::path::{Path, PathBuf};

use model::id::Digest;

/// The data directory as a worker sees it. Paths may be relative: a worker with its own user id reaches the directory
/// only as its current directory, because the parent directories may be closed to it.
#[derive(Debug, Clone)]
pub struct Directories {
    root: PathBuf,
}

impl Directories {
    /// The parts of the data directory `root`.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// The data directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The worker's own directory, the only one it may write to.
    pub fn worker(&self) -> PathBuf {
        self.root.join("worker")
    }

    /// The last assignment.
    pub fn assignment(&self) -> PathBuf {
        self.root.join("worker/assignment.json")
    }

    /// The last endpoint table.
    pub fn endpoints(&self) -> PathBuf {
        self.root.join("worker/endpoints.json")
    }

    /// This worker's key and certificate, and the servers it knows.
    pub fn identity(&self) -> PathBuf {
        self.root.join("worker/identity")
    }

    /// Logs of guests and requests.
    pub fn logs(&self) -> PathBuf {
        self.root.join("worker/logs")
    }

    /// Artifacts for the compiler.
    pub fn incoming(&self) -> PathBuf {
        self.root.join("worker/incoming")
    }

    /// Read-only files of guests.
    pub fn files(&self) -> PathBuf {
        self.root.join("worker/files")
    }

    /// Sites by digest.
    pub fn sites(&self) -> PathBuf {
        self.root.join("worker/sites")
    }

    /// The last public keys of token issuers.
    pub fn issuers(&self) -> PathBuf {
        self.root.join("worker/issuers")
    }

    /// The download path of a guest file.
    pub fn incoming_file(&self, digest: Digest) -> PathBuf {
        self.incoming().join(format!("{}.file", digest.hex()))
    }

    /// The download path of an artifact.
    pub fn artifact(&self, digest: Digest) -> PathBuf {
        self.incoming().join(format!("{}.wasm", digest.hex()))
    }

    /// The download path of the part at `index` of the composition `digest`.
    pub fn part(&self, digest: Digest, index: usize) -> PathBuf {
        self.incoming().join(format!("{}-{index}.wasm", digest.hex()))
    }

    /// Compiled code, written by the supervisor only.
    pub fn code(&self) -> PathBuf {
        self.root.join("code")
    }

    /// The socket of this node's control plane.
    pub fn control_socket(&self) -> PathBuf {
        self.root.join("control.sock")
    }

    /// The socket on which this worker answers its control plane.
    pub fn mesh_socket(&self) -> PathBuf {
        self.root.join("worker/mesh.sock")
    }
}
