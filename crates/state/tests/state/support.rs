//! A state for tests: each command is followed by a check of all invariants.

use model::{
    frozen::{AppSpecV1, CertificateUseV1, ComponentSpecV1, Frozen, RouteKeyV1, SecretUseV1},
    id::{AppId, Digest, Index, Name, ObjectId, Timestamp, TokenId},
};
use state::{
    AppRecord, Applied, Command, Refused, State,
    command::{
        Change, CommandV1, CreateJoinToken, Deploy, FoundCluster, Join, JoinTokenProof, NamespacePolicy, NodeAddresses, NodeFacts,
        NodeKeys, NodeRole, ObjectMetadata, Plan, PlanStep, PutConfig, PutLimits, PutNamespace, PutSecret, SealedBytes, SecretKind,
    },
};

/// An app that a test deploys.
#[derive(Debug, Clone)]
pub struct TestApp {
    pub app: String,
    /// Another version gives another revision.
    pub version: u8,
    pub replicas: u32,
    pub routes: Vec<RouteKeyV1>,
    pub expected_version: Option<Index>,
    pub protected: bool,
    /// References to a Config, to Secrets with key and version, and to certificates.
    pub uses: Uses,
}

/// `Debug` of this type is part of a golden hash: do not rename fields.
#[derive(Debug, Clone, Default)]
pub struct Uses {
    pub config: Option<String>,
    pub secrets: Vec<(String, String, Option<u64>)>,
    pub certificates: Vec<String>,
    pub egress: Vec<String>,
    pub imports: Vec<String>,
}

pub fn test_app(app: &str, version: u8, replicas: u32, routes: &[RouteKeyV1]) -> TestApp {
    TestApp {
        app: app.to_owned(),
        version,
        replicas,
        routes: routes.to_vec(),
        expected_version: None,
        protected: false,
        uses: Uses::default(),
    }
}

pub fn route(host: &str, path: &str) -> RouteKeyV1 {
    RouteKeyV1 { host: host.into(), path: path.into(), exact: false, methods: vec![], headers: vec![] }
}

pub fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}

pub fn object(text: &str) -> ObjectId {
    text.parse().expect("a valid id")
}

fn secret_use((secret, key, version): &(String, String, Option<u64>)) -> SecretUseV1 {
    SecretUseV1 { name: format!("{secret}-{key}"), secret: name(secret), key: key.clone(), version: *version }
}

pub fn config(id: &str, data: &[(&str, &str)]) -> Change {
    let data = data.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Change::PutConfig(PutConfig { id: object(id), metadata: Some(ObjectMetadata::default()), data, expected_version: None })
}

pub fn secret(id: &str, kind: SecretKind, keys: &[&str]) -> Change {
    let keys = keys.iter().map(|key| (*key).to_owned()).collect();
    let sealed = SealedBytes(vec![1; 10]);
    Change::PutSecret(PutSecret { id: object(id), metadata: Some(ObjectMetadata::default()), kind, keys, sealed, expected_version: None })
}

pub fn namespace(text: &str, policy: NamespacePolicy) -> Change {
    Change::PutNamespace(PutNamespace { name: name(text), metadata: ObjectMetadata::default(), policy, expected_version: None })
}

/// The same with limits for components.
pub fn namespace_with_limits(text: &str, policy: NamespacePolicy, limits: &str) -> Change {
    let put = PutNamespace { name: name(text), metadata: ObjectMetadata::default(), policy, expected_version: None };
    Change::PutLimits(PutLimits { put, limits: limits.to_owned() })
}

pub fn app(text: &str) -> AppId {
    text.parse().expect("a valid id")
}

pub fn text(refused: &Refused) -> String {
    let problem = refused.problem();
    format!("{} {}\nat {} {}\nhelp: {}\n", problem.code, problem.message, problem.path, problem.label, problem.help)
}

impl TestApp {
    /// Every certificate, for the host of the first route.
    fn certificates(&self) -> Vec<CertificateUseV1> {
        let host = self.routes.first().map_or_else(|| "a.test".to_owned(), |route| route.host.clone());
        self.uses.certificates.iter().map(|text| CertificateUseV1 { host: host.clone(), secret: name(text) }).collect()
    }

    pub fn deploy_change(&self) -> Change {
        let component = ComponentSpecV1 {
            name: "web".parse().expect("a name"),
            digest: Digest([self.version; 32]),
            replicas: self.replicas,
            instance_memory_bytes: 100 << 20,
            cpu_millis: 100,
            routes: self.routes.clone(),
            config: self.uses.config.as_deref().map(name),
            secrets: self.uses.secrets.iter().map(secret_use).collect(),
            certificates: self.certificates(),
            egress: self.uses.egress.iter().map(|rule| rule.parse().expect("a rule")).collect(),
            imports: self.uses.imports.clone(),
        };
        let identity = Digest::of(format!("{} {:?} {:?}", self.version, self.routes, self.uses).as_bytes());
        let canonical = format!("{} {} {:?}", self.version, self.replicas, self.routes);
        Change::Deploy(Deploy {
            app: app(&self.app),
            frozen: Frozen::new(canonical, AppSpecV1 { components: vec![component] }),
            identity,
            protected: self.protected,
            expected_version: self.expected_version,
        })
    }
}

/// The facts of a server with a worker; the keys depend on the name.
pub fn facts(name: &str) -> NodeFacts {
    let key = |role: &str| Digest::of(format!("{role} {name}").as_bytes()).0;
    NodeFacts {
        name: name.into(),
        keys: NodeKeys { server: Some(key("server")), worker: Some(key("worker")) },
        addresses: NodeAddresses::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1 << 30,
        cpu_millis: 2_000,
        release: "0.1.0".into(),
        schema: 1,
    }
}

/// The facts of a worker; the keys depend on the name.
pub fn worker(name: &str) -> NodeFacts {
    let facts = facts(name);
    NodeFacts { keys: NodeKeys { server: None, ..facts.keys }, ..facts }
}

pub fn founding(node: NodeFacts) -> CommandV1 {
    CommandV1::FoundCluster(FoundCluster {
        at: Timestamp(1),
        cluster: [7; 16],
        ca_certificate: vec![1, 2],
        ca_key: SealedBytes(vec![3, 4]),
        node,
    })
}

/// Joins `node` with the token `id`, whose secret is its id.
pub fn joining(node: NodeFacts, id: &str) -> Join {
    Join { at: Timestamp(1), join_token: Some(JoinTokenProof { token: token(id), secret_hash: Digest::of(id.as_bytes()).0 }), node }
}

pub fn token(id: &str) -> TokenId {
    id.parse().expect("a valid id")
}

/// A token whose secret is its id, valid until 1000 for any number of nodes.
pub fn join_token(id: &str, role: NodeRole) -> CreateJoinToken {
    let secret_hash = Digest::of(id.as_bytes()).0;
    CreateJoinToken { id: token(id), secret_hash, role, expires_at: Timestamp(1_000), uses: None, note: "test".into() }
}

/// A state with one node, `node-1` with the name `a` and 1 GiB.
pub struct Cluster {
    pub state: State,
}

impl Cluster {
    pub fn new() -> Self {
        Self::with_schema(facts("a").schema)
    }

    /// The node reads commands up to version `schema`.
    pub fn with_schema(schema: u32) -> Self {
        let mut cluster = Self { state: State::empty() };
        cluster.apply(founding(NodeFacts { schema, ..facts("a") })).expect("the first node founds the cluster");
        cluster
    }

    /// A user request at time 1.
    pub fn request(&mut self, change: Change) -> Result<Applied, Refused> {
        self.request_at(1, change)
    }

    pub fn request_at(&mut self, at: u64, change: Change) -> Result<Applied, Refused> {
        let Command::V1(command) = Command::user(Timestamp(at), "ann", change);
        self.apply(command)
    }

    /// Joins workers with a new token.
    pub fn join_workers(&mut self, names: &[&str]) {
        self.request(Change::CreateJoinToken(join_token("workers", NodeRole::Worker))).expect("makes a token");
        for name in names {
            self.apply(CommandV1::Join(joining(worker(name), "workers"))).expect("joins");
        }
    }

    pub fn apply(&mut self, command: CommandV1) -> Result<Applied, Refused> {
        let applied = self.state.apply(self.state.index().next(), &Command::V1(command));
        self.state.check().expect("every invariant holds");
        applied
    }

    pub fn deploy(&mut self, app: TestApp) -> Result<Applied, Refused> {
        self.request(app.deploy_change())
    }

    /// Returns the numbers of applied and stale steps.
    pub fn apply_steps(&mut self, steps: Vec<PlanStep>) -> (u32, u32) {
        match self.apply(CommandV1::ApplyPlan(Plan { at: Timestamp(2), based_on: self.state.index(), steps })) {
            Ok(Applied::PlanApplied { done, stale }) => (done, stale),
            other => panic!("a plan is never refused: {other:?}"),
        }
    }

    pub fn app(&self, id: &str) -> &AppRecord {
        self.state.app(&app(id)).expect("the app exists")
    }
}
