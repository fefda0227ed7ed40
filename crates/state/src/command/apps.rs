//! Commands for apps. Encoded in the log: only append, and use no model type that may change.

use std::collections::BTreeMap;

use model::{
    app::App,
    frozen::{self, Frozen, ScaleV1},
    id::{AppId, Digest, Index, Name, RevisionNumber},
};
use serde::{Deserialize, Serialize};

/// Deploys an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    pub app: AppId,
    pub frozen: Frozen,
    /// Equal for two manifests that differ only in scale and protection, which are not part of a revision. Precomputed,
    /// because `apply` parses nothing.
    pub identity: Digest,
    /// A protected app cannot be deleted.
    pub protected: bool,
    /// Refuses unless the app has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

impl Deploy {
    /// Deploys `app`, expecting the version in its metadata.
    ///
    /// # Errors
    /// The first component whose source is not a digest yet.
    pub fn of(app: &App) -> Result<Self, Name> {
        let mut normalized = app.clone();
        normalized.metadata.resource_version = None;
        let frozen = frozen::freeze(&normalized)?;
        normalized.metadata.protected = false;
        let identity = Digest::of(frozen::freeze(&normalized)?.canonical.as_bytes());
        let expected_version = app.metadata.resource_version;
        Ok(Self { app: app.id(), frozen, identity, protected: app.metadata.protected, expected_version })
    }
}

/// Deploys an app and sets the scale of some components. The others keep theirs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployScaled {
    pub deploy: Deploy,
    /// By component.
    pub scale: BTreeMap<Name, ScaleV1>,
}

/// Sets the scale of components without a new revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetScale {
    pub app: AppId,
    /// By component.
    pub scale: BTreeMap<Name, ScaleV1>,
}

/// Restores an earlier revision as a new one. The scale stays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    pub app: AppId,
    /// The revision to restore. Default: the last one before the wanted revision that served.
    pub to: Option<RevisionNumber>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteApp {
    pub app: AppId,
}

/// As [`Undo`], with the scale of components that the app no longer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoScaled {
    pub undo: Undo,
    /// By component. Those that have a scale keep it.
    pub scale: BTreeMap<Name, ScaleV1>,
}
