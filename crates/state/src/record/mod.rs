//! Records: the contents of the state. Snapshots and the state hash contain their fields in order, and tests compare
//! golden bytes, so a changed field needs a new version of the record.

mod apps;
mod audit;
pub mod authority;
mod cluster;
mod cron;
mod jobs;
mod nodes;
mod release;
mod stores;
mod tokens;
mod values;
mod volumes;

pub use self::{
    apps::{AppRecord, PendingRecord, Placement, Revision, Rollout, Unserved},
    audit::{AuditEntry, AuditOutcome, IdempotencyRecord},
    authority::{Authorities, AuthorityRotation, RetiredAuthority},
    cluster::{AcmeFailure, ClusterSettings, Timeline},
    cron::{CronRun, RunPhase, Timer},
    jobs::{Binding, JobRecord, OutputRecord, Run, RunCause, Slot},
    nodes::{ClusterRecord, FOUNDER, NodeRecord},
    release::Release,
    stores::{BucketRecord, Ledger, Provided, ProviderRecord, QueueRecord, StorageGroup, StoreRecord, TopicRecord},
    tokens::{ApiTokenRecord, JoinTokenRecord, LoginRecord},
    values::{ConfigRecord, NamespaceRecord, SecretRecord, SecretVersion},
    volumes::{Transfer, VolumeRecord},
};
