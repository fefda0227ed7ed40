//! Why a call to a bucket or a topic failed, with its error code, HTTP status and remedy.

use http::StatusCode;
use model::{Code, quantity::Bytes};
use serde::{Deserialize, Serialize};

use crate::{
    command::{Outcome, Refusal, Written},
    limits::ENTRY_OVERHEAD_BYTES,
};

/// Sent between nodes: variants are only appended. Nothing was written, except after [`StoreError::InDoubt`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The bucket or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The link does not allow it.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    TooLarge(String),
    #[error("{}", refusal_text(.0))]
    Refused(Refusal),
    /// The changes after this revision are no longer known.
    #[error("the changes since revision {0} are no longer kept")]
    Compacted(u64),
    #[error("the disk of the server that leads the stores is full")]
    DiskFull,
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    #[error("the write may or may not have been applied: {0}")]
    InDoubt(String),
    /// The database of a Store or a Queue is away, or refuses.
    #[error("{0}")]
    Provider(String),
    /// The database has another cluster as the owner of the data.
    #[error("{0}")]
    NotOwner(String),
    /// [`Self::DiskFull`] with the server and the cause.
    #[error("{0}")]
    NotWritable(String),
}

impl Outcome {
    /// # Errors
    /// It is a refusal.
    pub fn into_result(self) -> Result<Vec<Written>, StoreError> {
        match self {
            Self::Written(written) => Ok(written),
            Self::Refused(refusal) => Err(StoreError::Refused(refusal)),
        }
    }
}

impl StoreError {
    pub fn code(&self) -> Code {
        match self {
            Self::NotFound(_) | Self::Refused(Refusal::Deleted) => Code::E0402,
            Self::Denied(_) => Code::E0421,
            Self::Invalid(_) | Self::Refused(Refusal::NotANumber | Refusal::Overflow) => Code::E0408,
            Self::TooLarge(_) => Code::E0409,
            Self::Refused(Refusal::ConditionFailed { .. }) => Code::E0403,
            Self::Refused(Refusal::BucketFull { .. } | Refusal::TopicFull { .. }) => Code::E0432,
            Self::Compacted(_) => Code::E0428,
            Self::DiskFull | Self::NotWritable(_) => Code::E0406,
            Self::Unavailable(_) => Code::E0422,
            Self::InDoubt(_) => Code::E0431,
            Self::Provider(_) => Code::E0441,
            Self::NotOwner(_) => Code::E0442,
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::NotFound(_) | Self::Refused(Refusal::Deleted) => StatusCode::NOT_FOUND,
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Refused(Refusal::NotANumber | Refusal::Overflow) => StatusCode::CONFLICT,
            Self::Refused(Refusal::ConditionFailed { .. }) => StatusCode::PRECONDITION_FAILED,
            Self::Refused(Refusal::BucketFull { .. } | Refusal::TopicFull { .. }) | Self::DiskFull | Self::NotWritable(_) => {
                StatusCode::INSUFFICIENT_STORAGE
            }
            Self::Compacted(_) => StatusCode::GONE,
            Self::Unavailable(_) | Self::InDoubt(_) | Self::Provider(_) | Self::NotOwner(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub fn help(&self) -> String {
        let help = match self {
            Self::NotFound(_) | Self::Refused(Refusal::Deleted) => "`shoal store ls` lists the buckets, `shoal queue ls` the topics",
            Self::Refused(Refusal::TopicFull { .. }) => {
                "wait for its consumers, or raise `maxBytes` of the topic; `shoal queue ls` shows their lag, including consumers that are no longer declared"
            }
            Self::Denied(_) | Self::Invalid(_) => "",
            Self::TooLarge(_) => "split the data into several parts",
            Self::Refused(Refusal::NotANumber | Refusal::Overflow) => "set the key to a whole number in decimal digits, or delete it",
            Self::Refused(Refusal::ConditionFailed { .. }) => "read the key again, and write with its current version",
            Self::Refused(Refusal::BucketFull { .. }) => {
                return format!(
                    "delete keys, or raise `maxBytes` of the bucket; each key counts {ENTRY_OVERHEAD_BYTES} bytes in addition to its data"
                );
            }
            Self::Compacted(_) => "list the keys again without `since`, and watch from the `revision` of the first page",
            Self::DiskFull | Self::NotWritable(_) => {
                "free space under the data directory of that server, or repair its disk; nothing was changed"
            }
            Self::Unavailable(_) => "try again in a moment; stores and queues need a majority of the servers: `shoal member list`",
            Self::InDoubt(_) => "read the key to see whether the write was applied; publish a message again with the same Idempotency-Key",
            Self::Provider(_) => "check the database, and the URL and the Secret in `provider`; nothing was changed",
            Self::NotOwner(_) => {
                "check `provider.url`; to use that database as it is now, and lock any other cluster out of it:   shoal store adopt"
            }
        };
        help.to_owned()
    }
}

fn refusal_text(refusal: &Refusal) -> String {
    match refusal {
        Refusal::ConditionFailed { found: Some(version) } => format!("the condition does not hold: the key has version {version}"),
        Refusal::ConditionFailed { found: None } => "the condition does not hold: the key does not exist".to_owned(),
        Refusal::BucketFull { needed_bytes, max_bytes } => {
            format!("the bucket is full: it would hold {needed_bytes} bytes, and its `maxBytes` is {}", Bytes(*max_bytes))
        }
        Refusal::TopicFull { needed_bytes, max_bytes } => {
            format!("the topic is full: it would hold {needed_bytes} bytes, and its `maxBytes` is {}", Bytes(*max_bytes))
        }
        Refusal::Deleted => "the bucket or topic was deleted".to_owned(),
        Refusal::NotANumber => "the value is not a whole number".to_owned(),
        Refusal::Overflow => "the sum does not fit into a signed number of 64 bits".to_owned(),
    }
}
