//! The replicated state: a value that only [`State::apply`] changes, with versioned commands.
//!
//! `apply` must be deterministic: no I/O, no clock, no generated ids, no parsing of text. Start with [`command`] for
//! the changes, [`record`] for the contents, then [`State`]. [`routes`] defines route collisions, and [`watch_cache`]
//! keeps recent changes for watches.

pub mod command;
pub mod event;
pub mod limits;
pub mod named;
pub mod namespace_policy;
pub mod record;
pub mod refused;
pub mod replay;
pub mod routes;
pub mod watch_cache;

mod accessors;
mod app_features;
mod app_scale;
mod applied;
mod apply;
mod artifacts;
mod check;
mod divergence;
mod hash_index;
mod host_ownership;
mod idempotency;
mod indexes;
mod paged_map;
mod placement_rules;
mod quota;
mod references;
mod referential_integrity;
mod reported_hashes;
mod required_secrets;
mod ring_buffer;
mod route_index;
mod route_ownership;
mod set_hash;
mod snapshot;
mod state;
mod table;
mod volumes;

pub use crate::{
    app_scale::AppScale,
    applied::{Applied, DeployOutcome, PutOutcome},
    apply::recovery_start_index,
    command::Command,
    divergence::DivergenceCheck,
    event::{Event, EventKind},
    indexes::AppFeature,
    record::{
        ApiTokenRecord, AppRecord, AuditEntry, AuditOutcome, Authorities, BucketRecord, ClusterRecord, ConfigRecord, FOUNDER,
        JoinTokenRecord, NamespaceRecord, NodeRecord, Placement, Provided, ProviderRecord, QueueRecord, Release, Revision, Rollout,
        SecretRecord, SecretVersion, StorageGroup, StoreRecord, TopicRecord, Unserved, VolumeRecord,
    },
    refused::{Refused, RouteCollision},
    required_secrets::RequiredSecret,
    snapshot::RestoreError,
    state::State,
    watch_cache::{Compacted, OBJECT_KINDS, ObjectChange, ObjectKey, Op},
};
