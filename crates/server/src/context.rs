//! The context of the handlers: all parts of the control plane. No part imports it.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::{node::SecretText, store_client::StoreClient};
use control::admission::{route_certificates::certificate_view, secret_values};
use control::membership::joining::RateLimitedCounter;
use control::rate_ledger::RateLedger;
use control::views::health::messages::TopicCounts;
use control::views::{app_cache::AppCache, assignment::AssignmentSources, live_reports::LiveReports, state_view::StateView};
use model::app::App;
use scheduler::ObservedState;
use state::{Revision, SecretRecord, State};
use tokio::sync::Semaphore;
use transport::{ClusterKey, LiveCredentials};

use crate::{
    artifact_replication::ArtifactReplicator,
    batch::{BatchWriter, WriteQueue},
    clock,
    issuer_keys::IssuerKeys,
    limits::{LOGIN_WRITES_MAX, UNKNOWN_TOKEN_WAITS_MAX, USER_INFO_FETCHES_MAX},
    listener::token_slots::TokenSlots,
    load::LoadForwarder,
    metrics::Metrics,
    peers::Peers,
    raft::{
        clones::SenderChecks, divergence::DivergenceDetector, log_watermark::WatermarkFile, members::MembershipController, replica::Replica,
    },
    settings::Settings,
    stores::service::StoreService,
    workers::{
        assignments::AssignmentStreams, downloads::Downloads, endpoints::EndpointStreams, remote_workers::RemoteWorkerCount,
        report_fanout::ReportFanout, worker_client::WorkerClient,
    },
};

pub(crate) struct ServerContext {
    pub(crate) settings: Settings,
    pub(crate) started: clock::Started,
    /// The certificate of this server.
    pub(crate) identity: LiveCredentials,
    /// Decrypts the secrets of the state.
    pub(crate) cluster_key: ClusterKey,
    pub(crate) metrics: Metrics,

    pub(crate) replica: Replica,
    pub(crate) write_queue: WriteQueue,
    /// The latest reports of the workers.
    pub(crate) live: Arc<LiveReports>,
    pub(crate) apps: Arc<AppCache>,
    pub(crate) artifacts: Arc<ArtifactReplicator>,
    pub(crate) membership: Arc<MembershipController>,
    pub(crate) watermark: Arc<WatermarkFile>,
    pub(crate) senders: SenderChecks,
    pub(crate) divergence: Arc<DivergenceDetector>,
    pub(crate) stores: Arc<StoreService>,
    /// For the keys in the API.
    pub(crate) store_client: StoreClient,
    /// The last request of `shoal node autoscale`.
    pub(crate) node_autoscaler_seen: arc_swap::ArcSwapOption<std::time::Instant>,

    pub(crate) peers: Arc<Peers>,
    pub(crate) worker_client: WorkerClient,
    pub(crate) assignments: Arc<AssignmentStreams<Sources>>,
    /// Ready instances by node.
    pub(crate) endpoints: Arc<EndpointStreams>,
    pub(crate) loads: Arc<LoadForwarder>,
    /// Worker reports for the other servers.
    pub(crate) report_fanout: Arc<ReportFanout>,

    pub(crate) remote_workers: RemoteWorkerCount,
    pub(crate) downloads: Downloads,
    /// Upload slots of API tokens.
    pub(crate) upload_slots: TokenSlots,
    /// Slots of API tokens for watches and logs.
    pub(crate) stream_slots: TokenSlots,
    /// What clients have spent under rate limits, on the leader.
    pub(crate) rates: Mutex<RateLedger>,
    pub(crate) logins: Logins,
    pub(crate) rejected_joins: RateLimitedCounter,
    pub(crate) rejected_writes: RateLimitedCounter,
}

impl ServerContext {
    /// The state after the last applied entry. Cheap: clones share their data.
    pub(crate) fn state(&self) -> State {
        self.replica.state()
    }

    /// The reports of the workers, and their liveness.
    pub(crate) fn observed(&self) -> ObservedState {
        self.live.observed(&self.state())
    }

    /// A view of the current state for API responses.
    pub(crate) fn state_view(&self) -> StateView {
        let state = self.state();
        let reports = self.live.reports();
        let now = clock::now();
        let mut observed = self.live.observed(&state);
        observed.releases.evidence = self.loads.reports.release_evidence(&state, now);
        let key = self.cluster_key.clone();
        let member = self.stores.member.clone();
        StateView {
            state,
            observed,
            reports,
            used_memory: self.loads.reports.used_memory(now),
            now,
            apps: self.apps.clone(),
            gateway_port: self.settings.gateway_port,
            https_port: self.settings.https_port,
            certificate: Arc::new(move |record| certificate_view(&key, record)),
            topics: Arc::new(move |state, topic| member.read_known(state, topic, |contents| TopicCounts::of(contents, topic))),
        }
    }

    /// Writes what waits in the write queue.
    pub(crate) fn batch_writer(&self) -> Arc<BatchWriter> {
        Arc::new(BatchWriter {
            replica: self.replica.clone(),
            live: self.live.clone(),
            loads: self.loads.clone(),
            metrics: self.metrics.clone(),
            queue: self.write_queue.clone(),
        })
    }
}

/// Bounds the work that callers without a valid token can cause through logins.
pub(crate) struct Logins {
    pub(crate) issuer_keys: IssuerKeys,
    pub(crate) user_info_slots: Semaphore,
    /// For logins that are being written or forwarded.
    pub(crate) write_slots: Semaphore,
    /// For requests with an unknown token that wait for the current state.
    pub(crate) unknown_token_slots: Semaphore,
    pub(crate) rejected: RateLimitedCounter,
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            issuer_keys: IssuerKeys::default(),
            user_info_slots: Semaphore::new(USER_INFO_FETCHES_MAX),
            write_slots: Semaphore::new(LOGIN_WRITES_MAX),
            unknown_token_slots: Semaphore::new(UNKNOWN_TOKEN_WAITS_MAX),
            rejected: RateLimitedCounter::default(),
        }
    }
}

/// Parses apps and opens Secrets for assignments.
pub(crate) struct Sources {
    pub(crate) apps: Arc<AppCache>,
    pub(crate) cluster_key: ClusterKey,
    pub(crate) artifacts: Arc<ArtifactReplicator>,
}

impl AssignmentSources for Sources {
    fn app(&self, revision: &Revision) -> Option<Arc<App>> {
        self.apps.get(revision)
    }

    fn values(&self, secret: &SecretRecord, number: u64) -> BTreeMap<String, SecretText> {
        secret_values::text_values(&self.cluster_key, secret, number)
    }

    /// Reads four bytes, and only when the routes of an app with `auth` are derived.
    fn is_site(&self, artifact: &model::id::Digest) -> Option<bool> {
        let mut magic = [0; 4];
        let read =
            std::fs::File::open(self.artifacts.local.path(artifact)).and_then(|mut file| std::io::Read::read_exact(&mut file, &mut magic));
        read.ok().map(|()| magic != *b"\0asm")
    }
}
