//! Why a file operation fails, and why an owner cannot have or keep a Volume.

/// The failure of one file operation. The variants follow the error numbers of POSIX.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("no such file or directory")]
    NotFound,
    #[error("the file exists")]
    Exists,
    #[error("not a directory")]
    NotDirectory,
    #[error("is a directory")]
    IsDirectory,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("the Volume is full")]
    NoSpace,
    #[error("the file is too large")]
    TooLarge,
    #[error("the name is too long")]
    NameTooLong,
    #[error("invalid argument")]
    Invalid,
    #[error("the path leaves its directory")]
    Escapes,
    #[error(transparent)]
    Lost(#[from] Loss),
}

/// Why a Volume cannot be attached, or is no longer attached. The loss itself never affects committed data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("another owner has taken the Volume over")]
    TakenOver,
    #[error("the storage of the Volume has returned to an earlier state, and has lost the changes since then")]
    Reverted,
    #[error("the storage of the Volume has not answered: {0}")]
    Unavailable(String),
    #[error("the data of the Volume is missing from its storage")]
    Missing,
    #[error("the data of the Volume cannot be read: {0}")]
    Damaged(String),
    #[error("the instance has released the Volume")]
    Released,
}
