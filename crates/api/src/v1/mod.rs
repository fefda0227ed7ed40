//! The public API, version 1. Fields are never removed or renamed within the version.

mod app;
mod apply;
mod authority;
mod capacity;
mod change;
mod cluster;
mod coverage;
mod effect;
mod error;
mod finding;
mod health;
mod job;
mod log;
mod login;
mod member;
mod objects;
mod page;
mod plan;
mod profile;
mod queue;
mod release;
mod run_output;
mod store;
mod stored_data;
mod top;
mod traffic;
mod trigger;
mod volume;
mod wait;
mod watch;
mod why;

pub use app::{
    AppStatus, AppView, CompilingView, ComponentStatus, Condition, InstancePhase, InstanceView, RevisionComponent, RevisionView,
    RolloutPhase, RolloutView, TargetFailure, UnknownCause, Unserved, Waiting, WatchEvent, put_scale,
};
pub use apply::{ApplyAnswer, ApplyRequest, DataCheck, DeleteAnswer, DeleteRequest, DeletionPlan, ObjectAnswer, ScaleRequest, UndoRequest};
pub use authority::{AuthorityView, HolderView, RetiredView, RotationView};
pub use capacity::{CapacityNode, CapacityView, Cure, ShortageView};
pub use change::{Change, Direction, Outcome, PermissionChange};
pub use cluster::{
    AvailabilityRequest, EventQuery, EventView, List, NodeAvailability, NodeFaultView, NodeState, NodeView, ReadyView, VersionView,
};
pub use coverage::Coverage;
pub use effect::{Effect, SecretKey};
pub use error::{Details, DocumentProblem, ErrorBody, ErrorDetail};
pub use finding::Finding;
pub use health::{Health, HealthLevel, HealthReason, HealthSubject};
pub use job::{CancelRequest, JobStatus, RunRequest, RunState, RunView, TaskFailureView};
pub use log::{AccessLine, HEALTH_CHECK_REQUEST_ID, LogEntry, LogLine, LogQuery, LogStream, OTHER_NODES};
pub use login::{LOGIN_PATH, LoginAnswer, LoginProvider, LoginRequest};
pub use member::{
    ApiRole, ApiTokenRequest, ApiTokenView, AuditQuery, AuditView, ClusterView, JoinRole, JoinTokenRequest, JoinTokenView, MemberAnswer,
    MemberRole, MemberView, NewApiToken, NewJoinToken, Principal, SnapshotQuery, SurvivalView, TransferRequest,
};
pub use objects::{
    About, CertificateView, ConfigRequest, ConfigView, NamespaceView, PlannedValue, SecretPatch, SecretRequest, SecretVersionView,
    SecretView, SettingsView, ValueAnswer, WriteAnswer,
};
pub use page::{InstanceQuery, NodeQuery, Page};
pub use plan::{ArtifactFacts, CompileNeed, ConnectionBound, PlanAnswer, PlanRequest, PlannedFile, PlannedObject, PlannedPlacement};
pub use profile::{ProfileQuery, ProfileStack, ProfileView};
pub use queue::{
    ConsumerView, DeadLetterView, FailedView, MessageCount, MessageList, MessageQuery, MessageView, PublishAnswer, PublishRequest,
    QueueView, RetryRequest, TopicView,
};
pub use release::{FailedRequestView, ReleaseCounts, ReleaseStage, ReleaseView, RolloutAction, SteerRequest, Steered};
pub use run_output::{OutputChunk, OutputPosition, OutputRequest, RunOutput, RunQuery};
pub use store::{BucketView, DeleteStoreQuery, KeyList, KeyQuery, KeyView, ProviderError, ProviderView, StorageStatus, StoreView};
pub use stored_data::{AdoptAnswer, AdoptQuery, DataOwner, DiscardQuery, StoredData, StoredKind, UnknownData};
pub use top::{
    ComponentCounts, ComponentUsage, InstanceUsage, LatencyBucket, NodeUsage, ProcessUsage, RecentCounts, TopKind, TopQuery, TopView,
    WorkerUsage,
};
pub use traffic::{ComponentTraffic, RegionTraffic, TrafficInterval, TrafficQuery, TrafficView};
pub use trigger::{CronRunState, CronRunView, TriggerRequest, TriggerView, Triggered};
pub use volume::{HolderOfVolume, RenewVolumeRequest, ReturnVolumeRequest, TransferView, VolumeReadQuery, VolumeView, VolumeWriteQuery};
pub use wait::WaitCause;
pub use watch::{InvalidPosition, ObjectChange, ObjectEvent, ObjectQuery, Position};
pub use why::{WhyAnswer, WhyQuery, WhyState, WhyStep};

/// The `apiVersion` of all documents.
pub const API_VERSION: &str = "shoal.dev/v1";
/// The paths to which a client sends no token. The server's endpoints declare their own roles.
pub const OPEN_PATHS: [&str; 5] = ["/healthz", "/readyz", "/openapi.json", "/v1/version", LOGIN_PATH];

/// On a response that may be stale: the name of the server. Only with `consistency=stale`, or with `known` if no leader
/// answers.
pub const STALE_HEADER: &str = "shoal-stale";
/// With [`STALE_HEADER`]: milliseconds since that server had a leader.
pub const SILENCE_HEADER: &str = "shoal-silence";
/// The name of a caller on the server's machine, as in `root@laptop`. A caller with a token has the name of the token.
pub const NAME_HEADER: &str = "shoal-name";
