//! Why a toolchain cannot build a program.

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments do not name a program.
    #[error("{message}")]
    Usage { message: String, help: String },
    /// A failure with a known remedy.
    #[error("{message}")]
    Build { message: String, help: String },
    #[error(transparent)]
    Other(#[from] anyhow::Error),
}

impl Error {
    pub(crate) fn new(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self::Build { message: message.into(), help: help.into() }
    }

    pub(crate) fn usage(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), help: help.into() }
    }
}
