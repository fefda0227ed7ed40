//! Certificate checks on a prepared state and clock.

use model::manifest::{self, Document};
use rcgen::{CertificateParams, KeyPair};
use state::{
    Command,
    command::{Change, CommandV1, Deploy, FoundCluster, NodeFacts, NodeKeys, PutSecret, SealedBytes},
};

use super::*;
use crate::admission::documents::ValidatedApp;

/// Expiry of the test certificates.
const ENDS: Timestamp = Timestamp(4_102_444_800_000);

struct Fixture {
    state: State,
    key: ClusterKey,
    now: Timestamp,
}

fn parsed(revision: &Revision) -> Option<Arc<App>> {
    serde_json::from_str(&revision.frozen.canonical).ok()
}

/// Certificate chain and key for `hosts`, valid until [`ENDS`].
fn pair(hosts: &[&str]) -> (String, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("names");
    params.not_after = rcgen::date_time_ymd(2100, 1, 1);
    (params.self_signed(&key).expect("a certificate").pem(), key.serialize_pem())
}

fn secret(name: &str, hosts: &[&str]) -> String {
    let (chain, key) = pair(hosts);
    let data = serde_json::json!({"tls.crt": chain, "tls.key": key});
    format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: {name}}}\nspec: {{type: tls, data: {data}}}\n")
}

fn opaque(name: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: {name}}}\nspec: {{data: {{a: b}}}}\n")
}

fn app(routes: &str) -> String {
    let source = model::id::Digest::of(b"artifact");
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec: {{components: {{web: {{source: \"{source}\", routes: [{routes}]}}}}}}\n"
    )
}

fn asked(texts: &[&str]) -> ValidatedRequest {
    let mut asked = ValidatedRequest::default();
    let documents = manifest::parse(&texts.join("---\n"), "app.yaml", &Default::default()).expect("valid manifests");
    for (number, document) in documents.into_iter().enumerate() {
        match document {
            Document::App(app) => {
                asked.apps.push(ValidatedApp { document: number, app, inspections: Vec::new(), declared_sizes: Vec::new() })
            }
            other => asked.values.push((number, other)),
        }
    }
    asked
}

impl Fixture {
    fn new() -> Self {
        let mut world = Self { state: State::empty(), key: ClusterKey::random(), now: Timestamp(1_700_000_000_000) };
        let node = NodeFacts {
            name: "one".into(),
            keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
            addresses: Default::default(),
            locality: Default::default(),
            labels: Default::default(),
            memory_bytes: 1 << 40,
            cpu_millis: 1_000,
            release: "1".into(),
            schema: state::command::SCHEMA,
        };
        let ca_certificate = Vec::new();
        let ca_key = SealedBytes(Vec::new());
        let found = CommandV1::FoundCluster(FoundCluster { at: Timestamp(0), cluster: [0; 16], ca_certificate, ca_key, node });
        world.state.apply(world.state.index().next(), &Command::V1(found)).expect("a valid command");
        world
    }

    /// The problems of `texts`: document, code, path and message.
    fn problems(&self, texts: &[&str]) -> Vec<String> {
        let known = CertificateChecker { state: &self.state, parsed: &parsed, key: &self.key, now: self.now };
        let problems = known.problems(&asked(texts)).into_iter();
        problems.map(|(document, one)| format!("{document} {} {} {}", one.code, one.path, one.message)).collect()
    }

    /// Writes `texts` without checks.
    fn write(&mut self, texts: &[&str]) {
        let asked = asked(texts);
        let secrets = asked.values.iter().map(|(_, document)| {
            let Document::Secret(secret) = document else { panic!("secrets and apps only") };
            let data = secret_values::encode(secret.spec.data.iter().filter_map(|(key, value)| Some((key, value.text()?))));
            let id = secret.id();
            Change::PutSecret(PutSecret {
                sealed: secret_values::seal(&self.key, &id, self.state.secret(&id), &data.0),
                id,
                metadata: None,
                kind: secret.spec.kind.into(),
                keys: data.0.keys().cloned().collect(),
                expected_version: None,
            })
        });
        let secrets: Vec<_> = secrets.collect();
        let deploys = asked.apps.iter().map(|one| Change::Deploy(Deploy::of(&one.app).expect("a digest")));
        for change in secrets.into_iter().chain(deploys.collect::<Vec<_>>()) {
            let command = Command::user(Timestamp(0), "ana", change);
            self.state.apply(self.state.index().next(), &command).expect("a valid command");
        }
    }
}

const ROUTE: &str = "{host: shop.test, tls: {secret: web}}";
const AT: &str = "spec.components.web.routes[0].tls.secret";

#[test]
fn refuses_route_whose_certificate_lacks_the_host() {
    let mut world = Fixture::new();
    assert_eq!(world.problems(&[&secret("web", &["shop.test"]), &app(ROUTE)]), [""; 0]);
    assert_eq!(world.problems(&[&app(ROUTE), &secret("web", &["other.test", "shop.test"])]), [""; 0], "in any order");
    let wild = "{host: \"*.shop.test\", tls: {secret: web}}";
    assert_eq!(world.problems(&[&secret("web", &["*.shop.test"]), &app(wild)]), [""; 0]);
    let other = format!("0 E0513 {AT} the certificate of the Secret `web` is for `other.test`, `*.other.test`, and not for `shop.test`");
    assert_eq!(world.problems(&[&app(ROUTE), &secret("web", &["other.test", "*.other.test"])]), [other]);
    let refused = format!(
        "0 E0513 {AT} the certificate of the Secret `web` is for `a.test`, and not for `shop.test`; clients refuse `*.test` (a wildcard must be followed by at least two labels)"
    );
    assert_eq!(world.problems(&[&app(ROUTE), &secret("web", &["a.test", "*.test"])]), [refused]);
    assert_eq!(world.problems(&[&secret("web", &["192.0.2.1"]), &app("{host: 192.0.2.1, tls: {secret: web}}")]), [""; 0]);
    let none = format!("1 E0513 {AT} the Secret `web` is of type opaque and has no certificate for `shop.test`");
    assert_eq!(world.problems(&[&opaque("web"), &app(ROUTE)]), [none]);

    world.write(&[&secret("web", &["other.test"]), &opaque("text")]);
    assert_eq!(world.problems(&[&app(ROUTE)]).len(), 1, "the Secret may be there already");
    assert_eq!(world.problems(&[&app("{host: shop.test, tls: {secret: text}}")]).len(), 1);
    assert_eq!(world.problems(&[&app("{host: shop.test, tls: {secret: absent}}")]), [""; 0], "that is refused elsewhere");
}

#[test]
fn retried_request_skips_certificate_check() {
    use crate::admission::{caller::Caller, proposal};
    let mut world = Fixture::new();
    let principal = api::v1::Principal { name: "ana".into(), role: api::v1::ApiRole::Admin, namespace: None };
    let caller = |key: &str| Caller {
        principal: principal.clone(),
        by_token: false,
        token: None,
        source_address: String::new(),
        idempotency_key: Some(key.to_owned()),
    };
    // Created before the app existed.
    let change_request = |key: &str| {
        let deploy = Change::Deploy(Deploy::of(&asked(&[&app(ROUTE)]).apps[0].app).expect("a digest"));
        proposal::ChangeRequest::from_documents(&caller(key), "", Timestamp(1), vec![(0, deploy)]).expecting_revisions(Some(vec![None]))
    };
    world.write(&[&secret("web", &["shop.test"])]);
    let (_, commands, _) = proposal::prepare(&world.state, &change_request("k")).expect("it is new").into_parts();
    commands.iter().for_each(|command| drop(world.state.apply(world.state.index().next(), command).expect("the dry run succeeded")));
    let again = proposal::prepare(&world.state, &change_request("k")).expect("a retry returns the recorded result");
    assert!(matches!(again.applied[..], [state::Applied::Deployed { outcome: state::DeployOutcome::Created, .. }]));
    let problems = proposal::prepare(&world.state, &change_request("other")).expect_err("a concurrent change");
    assert_eq!(problems[0].1.code, "E0403");

    world.write(&[&secret("web", &["b.test"]), &app("{host: b.test, tls: {secret: web}}")]);
    let known = CertificateChecker { state: &world.state, parsed: &parsed, key: &world.key, now: world.now };
    let check = |key: &str| known.check(&asked(&[&app(ROUTE)]), &change_request(key).applied_documents(&world.state));
    assert!(check("other").is_err(), "the certificate is for another host by now");
    assert!(check("k").is_ok(), "it was applied before the certificate changed");
}

#[test]
fn refuses_secret_that_breaks_existing_routes() {
    let mut world = Fixture::new();
    world.write(&[&secret("web", &["shop.test"]), &app(ROUTE)]);
    assert_eq!(world.problems(&[&secret("web", &["shop.test"])]), [""; 0], "a renewed one");
    let broken =
        "0 E0513 spec.data `hello/web` answers for `shop.test` with the certificate of the Secret `web`, and the new one is for `b.test`";
    assert_eq!(world.problems(&[&secret("web", &["b.test"])]), [broken]);
    let other = [secret("web", &["b.test"]), app("{host: b.test, tls: {secret: web}}")];
    assert_eq!(world.problems(&[&other[0], &other[1]]), [""; 0], "the app changes in the same request");
    let held = other[1].replacen("spec: {", "spec: {rollout: {steps: [{weight: 0}]}, ", 1);
    assert_eq!(world.problems(&[&other[0], &held]), [broken]);

    let (chain, _) = pair(&["b.test"]);
    let data = EncodedValues::from([("tls.crt".to_owned(), BASE64.encode(chain.as_bytes()))]);
    let known = CertificateChecker { state: &world.state, parsed: &parsed, key: &world.key, now: world.now };
    assert!(known.check_secret(&"default/web".parse().expect("an id"), SecretKind::Tls, &data).is_err(), "also for a single Secret");
    assert!(known.check_secret(&"default/new".parse().expect("an id"), SecretKind::Tls, &data).is_ok());
}

#[test]
fn refuses_rollback_to_host_without_certificate() {
    let mut world = Fixture::new();
    world.write(&[&secret("web", &["shop.test"]), &app(ROUTE)]);
    let earlier = asked(&[&app(ROUTE)]).apps.remove(0).app;
    let back = |world: &Fixture| {
        CertificateChecker { state: &world.state, parsed: &parsed, key: &world.key, now: world.now }.check_rollback(&earlier)
    };
    assert!(back(&world).is_ok());
    world.write(&[&secret("web", &["b.test"]), &app("{host: b.test, tls: {secret: web}}")]);
    assert!(back(&world).is_err(), "the host has no certificate");
    world.write(&[&secret("web", &["shop.test", "b.test"])]);
    assert!(back(&world).is_ok());
}

#[test]
fn refuses_expired_certificate_for_new_routes_only() {
    let mut world = Fixture::new();
    let web = secret("web", &["shop.test"]);
    world.write(&[&web, &app(ROUTE)]);
    world.now = ENDS;
    let ended = "expired at 2100-01-01T00:00:00.000Z";
    assert_eq!(
        world.problems(&[&secret("more", &["more.test"])]),
        [format!("0 E0513 spec.data the certificate of the Secret `more` {ended}")]
    );
    assert_eq!(world.problems(&[&web]), [""; 0], "an unchanged certificate is not checked");
    assert_eq!(world.problems(&[&app(&format!("{ROUTE}, {{host: plain.test}}"))]), [""; 0], "the app can still be changed");
    let second = format!("{ROUTE}, {{host: shop.test, path: /more, tls: {{secret: web}}}}");
    assert_eq!(world.problems(&[&app(&second)]), [""; 0], "the host is served with it already");
    let moved = format!("0 E0513 {AT} the certificate of the Secret `web` {ended}");
    world.write(&[&app("{host: plain.test}")]);
    assert_eq!(world.problems(&[&app(ROUTE)]), [moved], "a new route needs a valid certificate");
}

#[test]
fn refuses_a_certificate_before_its_start() {
    const STARTS: u64 = 157_766_400_000;
    let mut world = Fixture::new();
    let early = "0 E0513 spec.data the certificate of the Secret `web` is not valid before 1975-01-01T00:00:00.000Z";
    for (millis_ahead, expected) in [(301_000, &[early][..]), (299_000, &[]), (0, &[])] {
        world.now = Timestamp(STARTS - millis_ahead);
        assert_eq!(world.problems(&[&secret("web", &["shop.test"])]), expected);
    }
}

#[test]
fn reads_hosts_and_expiry_of_tls_secrets() {
    let mut world = Fixture::new();
    world.write(&[&secret("web", &["shop.test"]), &opaque("text")]);
    let read = |name: &str| certificate_facts(&world.key, world.state.secret(&name.parse().expect("an id")).expect("a secret"));
    let facts = read("default/web").expect("a certificate");
    assert_eq!((facts.hosts.as_slice(), time(facts.not_after)), (["shop.test".to_owned()].as_slice(), ENDS.into()));
    assert_eq!(read("default/text"), None);
}

#[test]
fn an_expired_certificate_is_a_finding_once_for_each_host() {
    let mut world = Fixture::new();
    let routes = "{host: a.test, tls: {secret: web}}, {host: a.test, path: /b, tls: {secret: web}}, {host: c.test, tls: auto}";
    world.write(&[&secret("web", &["a.test"]), &app(routes)]);
    crate::views::fixture::apply_plan(&mut world.state);
    let messages_at = |now| {
        let expiry = |record: &_| certificate_view(&world.key, record).map(|certificate| certificate.expires_at);
        Vec::from_iter(crate::views::findings::certificates(&world.state, &parsed, expiry, now).into_iter().map(|one| one.message))
    };
    assert_eq!(messages_at(world.now), [""; 0]);
    assert_eq!(messages_at(Timestamp(u64::MAX)), ["the certificate of a.test expired at 2100-01-01T00:00:00.000Z"]);
}
