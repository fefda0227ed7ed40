//! Tests of Configs, Secrets and Namespaces: references, kept versions and policies.

use expect_test::expect;
use model::id::{Index, PlacementId, RevisionNumber};
use state::{
    Applied, FOUNDER, PutOutcome, Refused, RequiredSecret,
    command::{
        Change, DeleteApp, DeleteNamespace, DeleteObject, NamespacePolicy, ObjectMetadata, PlanStep, PutConfig, PutSecret, SealedBytes,
        SecretKind, Undo,
    },
    limits::{SEALED_BYTES_MAX, SECRET_BYTES_MAX, SECRET_VERSIONS_KEPT, TEXT_BYTES_MAX},
};

use crate::support::{self, Cluster, TestApp, Uses, config, namespace, object, route, secret, test_app, text};

fn app_using(version: u8, uses: Uses) -> TestApp {
    TestApp { uses, ..test_app("hello", version, 1, &[]) }
}

fn secret_use(secret: &str, key: &str, version: Option<u64>) -> Uses {
    Uses { secrets: vec![(secret.into(), key.into(), version)], ..Uses::default() }
}

fn delete_secret(id: &str) -> Change {
    Change::DeleteSecret(DeleteObject { id: object(id), expected_version: None })
}

#[test]
fn puts_compares_and_deletes_a_config() {
    let mut cluster = Cluster::new();
    let put = |version, number: Option<u64>, outcome| Ok(Applied::Put { version: Index(version), number, outcome });
    assert_eq!(cluster.request(config("settings", &[("k", "v")])), put(2, None, PutOutcome::Created));
    assert_eq!(cluster.request(config("settings", &[("k", "v")])), put(2, None, PutOutcome::Unchanged));
    assert_eq!(cluster.request(config("settings", &[("k", "w")])), put(4, None, PutOutcome::Changed));
    let expecting = |index: u64| {
        let Change::PutConfig(put) = config("settings", &[("k", "x")]) else { unreachable!("`Command::user` makes this variant") };
        Change::PutConfig(PutConfig { expected_version: Some(Index(index)), ..put })
    };
    let refused = cluster.request(expecting(2)).expect_err("the current version is 4");
    expect![[r#"
        E0403 Config `settings` has changed: expected version 2, it has 4
        at metadata.resourceVersion 
        help: read it again, merge your change and apply that, or leave `resourceVersion` out
    "#]]
    .assert_eq(&text(&refused));
    assert!(cluster.request(expecting(0)).is_err(), "it exists");
    assert_eq!(cluster.request(expecting(4)), put(7, None, PutOutcome::Changed));
    let gone = || Change::DeleteConfig(DeleteObject { id: object("settings"), expected_version: None });
    assert_eq!(cluster.request(gone()), Ok(Applied::ObjectDeleted));
    expect![[r#"
        E0402 Config `settings` does not exist
        at  
        help: `shoal get configs -A`, `shoal get secrets -A`, `shoal get stores -A`, `shoal get queues -A`, `shoal get volumes -A` and `shoal get namespaces` list the existing objects
    "#]]
    .assert_eq(&text(&cluster.request(gone()).expect_err("the Config is deleted")));
}

#[test]
fn putting_values_without_metadata_keeps_the_metadata() {
    let mut cluster = Cluster::new();
    let beside = ObjectMetadata { protected: true, ..ObjectMetadata::default() };
    let put = |value: &str, metadata: Option<ObjectMetadata>| {
        let data = [("k".to_owned(), value.to_owned())].into();
        Change::PutConfig(PutConfig { id: object("settings"), metadata, data, expected_version: None })
    };
    cluster.request(put("v", Some(beside.clone()))).expect("puts");
    cluster.request(put("w", None)).expect("puts");
    assert_eq!(cluster.state.config(&object("settings")).expect("the object exists").metadata, beside);
    assert!(matches!(cluster.request(put("w", None)), Ok(Applied::Put { outcome: PutOutcome::Unchanged, .. })));
    cluster.request(put("w", Some(ObjectMetadata::default()))).expect("puts");
    assert!(!cluster.state.config(&object("settings")).expect("the object exists").metadata.protected);
}

#[test]
fn refuses_a_deploy_with_missing_references() {
    let mut cluster = Cluster::new();
    cluster.request(secret("api", SecretKind::Opaque, &["token"])).expect("puts");
    let mut outcome_of = |uses: Uses| match cluster.deploy(app_using(1, uses)) {
        Ok(applied) => format!("{applied:?}\n"),
        Err(refused) => text(&refused),
    };
    let outcomes = [
        outcome_of(Uses { config: Some("settings".into()), ..Uses::default() }),
        outcome_of(secret_use("other", "token", None)),
        outcome_of(secret_use("api", "password", None)),
        outcome_of(secret_use("api", "token", Some(2))),
        outcome_of(Uses { certificates: vec!["api".into()], ..Uses::default() }),
    ];
    expect![[r#"
        E0402 deploying `hello/web`: the Config `settings` does not exist
        at spec.components.web.config 
        help: apply it first, in the same namespace, or in the same file as the app
        E0402 deploying `hello/web`: the Secret `other` does not exist
        at spec.components.web.secrets.other-token 
        help: apply it first, in the same namespace, or in the same file as the app
        E0402 deploying `hello/web`: the key `password` of the Secret `api` does not exist
        at spec.components.web.secrets.api-password 
        help: apply it first, in the same namespace, or in the same file as the app
        E0402 deploying `hello/web`: version 2 of the Secret `api` does not exist
        at spec.components.web.secrets.api-token 
        help: apply it first, in the same namespace, or in the same file as the app
        E0402 deploying `hello/web`: the Secret `api` of type tls does not exist
        at spec.components.web.routes 
        help: apply it first, in the same namespace, or in the same file as the app
    "#]]
    .assert_eq(&outcomes.concat());
    cluster.deploy(app_using(1, secret_use("api", "token", Some(1)))).expect("the object exists");
    let elsewhere = TestApp { app: "team/hello".into(), ..app_using(1, secret_use("api", "token", None)) };
    assert!(matches!(cluster.deploy(elsewhere), Err(Refused::MissingReference { .. })), "Secrets belong to one namespace");
}

#[test]
fn refuses_to_delete_a_secret_in_use() {
    let mut cluster = Cluster::new();
    cluster.request(secret("api", SecretKind::Opaque, &["token", "old"])).expect("puts");
    cluster.deploy(app_using(1, secret_use("api", "token", None))).expect("deploys");
    expect![[r#"
        E0417 Secret `api` is still in use: r1 of app `hello` needs it
        at  
        help: delete that app and wait until it is gone; or deploy it without the reference, and keep the object until that revision leaves the history, after 50 newer revisions
    "#]]
    .assert_eq(&text(&cluster.request(delete_secret("api")).expect_err("the Secret is in use")));
    let dropped = cluster.request(secret("api", SecretKind::Opaque, &["old"])).expect_err("the key is in use");
    expect![[r#"
        E0417 the key `token` of Secret `api` is still in use: r1 of app `hello` needs it
        at  
        help: deploy that app without the key, and wait until that release has ended
    "#]]
    .assert_eq(&text(&dropped));
    let other = cluster.request(secret("api", SecretKind::Tls, &["token"]));
    assert!(matches!(other, Err(Refused::Invalid { .. })), "a Secret keeps its type");
    // Only the history refers to the Secret: the key can be removed, the Secret cannot, and an undo is refused.
    cluster.deploy(app_using(2, Uses::default())).expect("deploys");
    let serve = PlanStep::Serve { app: support::app("hello"), revision: RevisionNumber(2) };
    cluster.apply_steps(vec![serve]);
    assert!(matches!(cluster.request(delete_secret("api")), Err(Refused::InUse { .. })));
    cluster.request(secret("api", SecretKind::Opaque, &["old"])).expect("the key is no longer in use");
    let back = cluster.request(Change::Undo(Undo { app: support::app("hello"), to: Some(RevisionNumber(1)) }));
    assert!(matches!(back, Err(Refused::MissingReference { .. })));
    cluster.request(Change::DeleteApp(DeleteApp { app: support::app("hello") })).expect("deletes");
    assert_eq!(cluster.request(delete_secret("api")), Ok(Applied::ObjectDeleted));
}

#[test]
fn app_being_deleted_still_holds_its_secrets() {
    let mut cluster = Cluster::new();
    cluster.request(secret("api", SecretKind::Opaque, &["token"])).expect("puts");
    cluster.deploy(app_using(1, secret_use("api", "token", None))).expect("deploys");
    let instance = "hello/web.1".parse().expect("an instance");
    cluster.apply_steps(vec![PlanStep::Place { instance, revision: RevisionNumber(1), node: FOUNDER }]);
    cluster.request(Change::DeleteApp(DeleteApp { app: support::app("hello") })).expect("deletes");
    let refused = cluster.request(delete_secret("api")).expect_err("an instance is still running").to_string();
    assert_eq!(refused, "Secret `api` is still in use: r1 of app `hello`, which is being deleted, needs it");
    let placement = PlacementId(1);
    let why = "the app is deleted".to_owned();
    cluster.apply_steps(vec![PlanStep::Stop { placement, why }, PlanStep::Forget { placement }]);
    assert_eq!(cluster.request(delete_secret("api")), Ok(Applied::ObjectDeleted));
}

#[test]
fn keeps_the_last_and_the_pinned_secret_versions() {
    let mut cluster = Cluster::new();
    let put = || secret("api", SecretKind::Opaque, &["token"]);
    let first = cluster.request(put());
    assert_eq!(first, Ok(Applied::Put { version: Index(2), number: Some(1), outcome: PutOutcome::Created }));
    cluster.request(put()).expect("puts");
    cluster.deploy(app_using(1, secret_use("api", "token", Some(2)))).expect("deploys");
    for _ in 0..20 {
        cluster.request(put()).expect("puts");
    }
    let record = cluster.state.secret(&object("api")).expect("the object exists");
    let kept: Vec<_> = record.versions.iter().map(|version| version.number).collect();
    assert_eq!(kept, [2, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22]);
    assert_eq!(kept.len() as u64, SECRET_VERSIONS_KEPT + 1);
    let long = PutSecret {
        id: object("long"),
        metadata: None,
        kind: SecretKind::Opaque,
        keys: Default::default(),
        sealed: SealedBytes(vec![0; SEALED_BYTES_MAX + 1]),
        expected_version: None,
    };
    assert!(!format!("{long:?}").contains("0, 0"), "{long:?}");
    assert!(matches!(cluster.request(Change::PutSecret(long)), Err(Refused::LimitReached { .. })));
}

#[test]
fn lists_secrets_required_by_a_placement() {
    let mut cluster = Cluster::new();
    cluster.request(secret("api", SecretKind::Opaque, &["token"])).expect("puts");
    cluster.request(secret("api", SecretKind::Opaque, &["token"])).expect("puts");
    cluster.request(secret("cert", SecretKind::Tls, &["tls.crt", "tls.key"])).expect("puts");
    let mut uses = secret_use("api", "token", None);
    uses.secrets.push(("api".into(), "token".into(), Some(1)));
    uses.certificates.push("cert".into());
    cluster.deploy(app_using(1, uses)).expect("deploys");
    let instance = "hello/web.1".parse().expect("an instance");
    cluster.apply_steps(vec![PlanStep::Place { instance, revision: RevisionNumber(1), node: FOUNDER }]);
    let placement = cluster.state.placement(PlacementId(1)).expect("it was placed");
    let need = |name: &str, version| RequiredSecret { secret: object(name), version };
    assert_eq!(Vec::from_iter(cluster.state.required_secrets(placement)), [need("api", 1), need("api", 2), need("cert", 1)]);
}

#[test]
fn refuses_a_deploy_that_violates_the_namespace_policy() {
    let list = |texts: &[&str]| Some(texts.iter().map(|text| (*text).to_owned()).collect());
    let policy = NamespacePolicy {
        memory_bytes: Some(250 << 20),
        instances: Some(2),
        apps: Some(2),
        hosts: list(&["*.team.test"]),
        egress: Some(vec!["https://*.b.test".parse().expect("a rule")]),
        interfaces: list(&["wasi:keyvalue"]),
        ..NamespacePolicy::default()
    };
    let team_app = |app: &str, routes: &[&str], uses: Uses| {
        let routes: Vec<_> = routes.iter().map(|host| route(host, "/")).collect();
        TestApp { uses, ..test_app(app, 1, 1, &routes) }
    };
    let mut cluster = Cluster::new();
    cluster.request(namespace("team", policy)).expect("puts");
    let mut outcome_of = |app: TestApp| match cluster.deploy(app) {
        Ok(_) => "deployed\n".to_owned(),
        Err(refused) => text(&refused),
    };
    let outside = |rule: &str| Uses { egress: vec![rule.into()], ..Uses::default() };
    let importing = |name: &str| Uses { imports: vec![name.into()], ..Uses::default() };
    let outcomes = [
        outcome_of(team_app("other/a", &["team.test"], outside("https://a.test"))),
        outcome_of(team_app("team/a", &["team.test"], Uses::default())),
        outcome_of(team_app("team/a", &["x.team.test"], outside("http://x.b.test"))),
        outcome_of(team_app("team/a", &["x.team.test"], importing("wasi:config/store@0.2.0"))),
        outcome_of(TestApp { uses: importing("wasi:keyvalue/store@0.2.0"), ..team_app("team/a", &["x.team.test"], Uses::default()) }),
        outcome_of(team_app("team/b", &[], outside("https://x.b.test"))),
        outcome_of(team_app("team/c", &[], Uses::default())),
    ];
    expect![[r#"
        deployed
        E0418 deploying `team/a` exceeds a ceiling of namespace `team`: the host `team.test` is not among those it may use: *.team.test
        at spec.components.web.routes 
        help: request less, or ask an admin to raise the limit: `shoal get namespace team -o yaml`
        E0418 deploying `team/a` exceeds a ceiling of namespace `team`: the destination `http://x.b.test:80` is not within what it may reach: https://*.b.test:443
        at spec.components.web.egress.allow 
        help: request less, or ask an admin to raise the limit: `shoal get namespace team -o yaml`
        E0418 deploying `team/a` exceeds a ceiling of namespace `team`: the interface `wasi:config/store@0.2.0` is not among those it may import: wasi:keyvalue
        at spec.components.web.source 
        help: request less, or ask an admin to raise the limit: `shoal get namespace team -o yaml`
        deployed
        deployed
        E0418 deploying `team/c` exceeds a ceiling of namespace `team`: with it there are 3 apps, and its quota is 2
        at  
        help: request less, or ask an admin to raise the limit: `shoal get namespace team -o yaml`
    "#]].assert_eq(&outcomes.concat());
    // The second worker doubles the instances and exceeds the quota. Changes without more instances still pass, a new
    // app does not.
    cluster.join_workers(&["b"]);
    cluster.deploy(TestApp { version: 2, ..team_app("team/b", &[], Uses::default()) }).expect("the number of instances is the same");
    let new = cluster.deploy(team_app("team/c", &[], Uses::default()));
    assert!(matches!(new, Err(Refused::PolicyViolated { component: None, .. })), "{new:?}");
}

#[test]
fn quota_errors_use_manifest_units() {
    for (policy, expected) in [
        (
            NamespacePolicy { memory_bytes: Some(64 << 20), ..NamespacePolicy::default() },
            "there are 100Mi of memory, and its quota is 64Mi",
        ),
        (NamespacePolicy { cpu_millis: Some(50), ..NamespacePolicy::default() }, "there are 100m of processor, and its quota is 50m"),
        (NamespacePolicy { instances: Some(0), ..NamespacePolicy::default() }, "there are 1 instances, and its quota is 0"),
    ] {
        let mut cluster = Cluster::new();
        cluster.request(namespace("team", policy)).expect("puts");
        let refused = text(&cluster.deploy(test_app("team/a", 1, 1, &[])).expect_err("the quota is exceeded"));
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn limits_the_bytes_of_all_versions_of_a_secret() {
    let mut cluster = Cluster::new();
    let mut put = PutSecret {
        id: object("cert"),
        metadata: None,
        kind: SecretKind::Opaque,
        keys: ["k".to_owned(), "l".repeat(90_000)].into(),
        sealed: SealedBytes(vec![1; 90_000]),
        expected_version: None,
    };
    // A revision pins every version, so none is pruned.
    let refused = (1..).find_map(|number: u64| {
        put.sealed.0[0] = number as u8;
        if let Err(refused) = cluster.request(Change::PutSecret(put.clone())) {
            return Some((number, refused));
        }
        let uses = secret_use("cert", "k", Some(number));
        cluster.deploy(TestApp { uses, ..test_app(&format!("app-{}", number / 40), number as u8, 1, &[]) }).expect("deploys");
        None
    });
    let (number, refused) = refused.expect("there is a limit");
    assert_eq!(refused.code(), "E0405", "{refused}");
    assert_eq!(number, SECRET_BYTES_MAX / 180_001 + 1);
}

#[test]
fn putting_a_namespace_without_limits_clears_them() {
    let mut cluster = Cluster::new();
    let mut put = |change| match cluster.request(change) {
        Ok(Applied::Put { outcome, .. }) => {
            let record = cluster.state.namespace(&support::name("team")).expect("the namespace exists");
            (outcome, record.limits.clone(), record.spec().limits.max_in_flight)
        }
        other => panic!("a Namespace is put: {other:?}"),
    };
    let seven = || support::namespace_with_limits("team", NamespacePolicy::default(), r#"{"maxInFlight":7}"#);
    let kept = r#"{"maxInFlight":7}"#.to_owned();
    assert_eq!(put(seven()), (PutOutcome::Created, kept.clone(), Some(7)));
    assert_eq!(put(seven()), (PutOutcome::Unchanged, kept, Some(7)));
    assert_eq!(put(namespace("team", NamespacePolicy::default())), (PutOutcome::Changed, String::new(), None));
    let long = support::namespace_with_limits("team", NamespacePolicy::default(), &"l".repeat(TEXT_BYTES_MAX + 1));
    assert_eq!(cluster.request(long).map_err(|refused| refused.code()), Err(model::Code::E0405));
}

#[test]
fn refuses_to_delete_a_namespace_with_objects() {
    let mut cluster = Cluster::new();
    cluster.request(namespace("team", NamespacePolicy::default())).expect("puts");
    cluster.request(config("team/settings", &[])).expect("puts");
    let delete = || Change::DeleteNamespace(DeleteNamespace { name: support::name("team"), expected_version: None });
    expect![[r#"
        E0417 Namespace `team` is still in use: Config `team/settings` needs it
        at  
        help: delete the objects of the namespace and revoke its tokens first; a Store, a Queue or a Volume is deleted only with --with-data
    "#]]
    .assert_eq(&text(&cluster.request(delete()).expect_err("the namespace contains a Config")));
    cluster.request(Change::DeleteConfig(DeleteObject { id: object("team/settings"), expected_version: None })).expect("deletes");
    assert_eq!(cluster.request(delete()), Ok(Applied::ObjectDeleted));
}
