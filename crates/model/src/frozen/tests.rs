//! What is derived from a stored revision.

use expect_test::expect;

use super::*;
use crate::{
    app::Source,
    id::Index,
    manifest::{Document, parse},
};

const DIGEST: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn app(source: &str) -> App {
    routed_app(source, "{host: Hello.localhost, methods: [post, GET]}")
}

fn routed_app(source: &str, routes: &str) -> App {
    let text = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello, labels: {{b: x, a: y}}}}\nspec:\n  components:\n    web:\n      \
         source: {source}\n      env: {{ZED: 1, ALPHA: 2}}\n      routes: [{routes}]\n"
    );
    let documents = parse(&text, "app.yaml", &BTreeMap::new()).expect("the manifest is right");
    let Some(Document::App(app)) = documents.into_iter().next() else { panic!("there is one app") };
    app
}

/// The canonical bytes are kept in the log and compared to detect changes: they must not differ between versions.
#[test]
fn canonical_form_is_stable() {
    let frozen = freeze(&app(DIGEST)).expect("the source is a digest");
    expect![[r#"{"metadata":{"name":"hello","namespace":"default","labels":{"a":"y","b":"x"},"annotations":{},"protected":false},"spec":{"components":{"web":{"source":{"digest":{"digest":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","from":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"}},"env":{"ALPHA":"2","ZED":"1"},"config":{},"args":[],"routes":[{"host":"hello.localhost","path":"/","exact":false,"methods":["GET","POST"],"headers":{},"timeout":30000,"idleTimeout":300000,"maxBody":10485760}],"scale":{"replicas":1},"resources":{"memory":67108864,"instanceMemory":268435456,"cpu":100,"maxInFlight":100,"queueLength":1024,"queueWait":5000,"timeout":30000,"cpuTime":5000}}}}}"#]]
    .assert_eq(&frozen.canonical);
}

/// What a log from before `cpuTime`, `reuse`, `egress` and `files` holds.
#[test]
fn reads_older_canonical_form() {
    let older = r#"{"metadata":{"name":"hello","namespace":"default","labels":{"a":"y","b":"x"},"annotations":{},"protected":false},"spec":{"components":{"web":{"source":{"digest":{"digest":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","from":"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"}},"env":{"ALPHA":"2","ZED":"1"},"config":{},"args":[],"routes":[{"host":"hello.localhost","path":"/","exact":false,"methods":["GET","POST"],"headers":{},"timeout":30000,"idleTimeout":300000,"maxBody":10485760}],"scale":{"replicas":1},"resources":{"memory":67108864,"instanceMemory":268435456,"cpu":100,"maxInFlight":100,"queueLength":1024,"queueWait":5000,"timeout":30000}}}}}"#;
    assert_eq!(serde_json::from_str::<App>(older).expect("the older form is read"), app(DIGEST));
}

#[test]
fn freeze_ignores_expected_version_and_scale() {
    let mut other = app(DIGEST);
    other.metadata.resource_version = Some(Index(41));
    for component in other.spec.components.values_mut() {
        component.source = Source::Digest { digest: DIGEST.parse().expect("a digest"), from: "./hello.wasm".into() };
    }
    assert_eq!(freeze(&app(DIGEST)), freeze(&other));
}

#[test]
fn artifacts_are_component_and_file_sources() {
    let (one, two, three) = (Digest::of(b"one"), Digest::of(b"two"), Digest::of(b"three"));
    let mut named = app(&format!("\"{one}\""));
    for component in named.spec.components.values_mut() {
        component.env.insert("X".into(), three.to_string());
        let source = Source::Digest { digest: two, from: two.to_string() };
        component.files.push(crate::app::FileMount { source, to: "/data/a".into() });
    }
    assert_eq!(named.artifacts(), BTreeSet::from([one, two]));
    let frozen = freeze(&named).expect("sources are digests");
    assert!(frozen.canonical.contains(&three.to_string()), "it is there, and no artifact");
    assert_eq!(frozen.artifacts(), BTreeSet::from([one, two]));
    let unreadable = Frozen::new("{}".into(), frozen.spec);
    assert_eq!(unreadable.artifacts(), BTreeSet::from([one]), "of a program that is not known what runs is kept");
}

#[test]
fn a_program_that_keeps_running_moves_only_if_its_manifest_says_so() {
    let kept = "reuse: {keepRunning: true, sandboxes: 1, maxRequests: 0}, scale: {replicas: 1}";
    for (fields, expected) in
        [("env: {}".to_owned(), true), (kept.to_owned(), false), (format!("{kept}, placement: {{rebalance: true}}"), true)]
    {
        let spec = format!("{{rollout: {{autoRollback: false}}, components: {{web: {{source: '{DIGEST}', {fields}}}}}}}");
        let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: a}}, spec: {spec}}}");
        let Some(Document::App(app)) = parse(&text, "", &BTreeMap::new()).expect(&fields).pop() else { panic!("an App") };
        assert_eq!(freeze(&app).unwrap().rebalances(app.spec.components.keys().next().unwrap()), expected, "{fields}");
    }
}

#[test]
fn derives_links_and_triggers_from_fields_not_from_text() {
    let check = |fields: &str, expected: (bool, bool)| {
        let frozen = freeze(&app(&format!("{DIGEST}\n      {fields}"))).expect("the source is a digest");
        assert_eq!((frozen.has_links(), frozen.has_triggers()), expected, "{fields}");
    };
    check("config: {links: a, triggers: b}", (false, false));
    check("links: {http: {api: {to: other/api}}}", (true, false));
    check("triggers: {messages: {from: orders, topic: new}}", (false, true));
}

#[test]
fn freeze_rejects_unresolved_file_source() {
    assert_eq!(freeze(&app("./hello.wasm")).map_err(|name| name.to_string()), Err("web".to_owned()));
}

#[test]
fn a_link_to_a_component_that_stays_with_its_data_counts_as_data() {
    let components = [
        ("db", "links: {store: {a: {to: s, bucket: b}}}"),
        ("api", "links: {http: {a: {to: db}}}"),
        ("web", "links: {http: {a: {to: api}}}"),
        ("near", "links: {store: {a: {to: s, bucket: b}}}, placement: {regions: all}"),
        ("free", "links: {http: {a: {to: near}}}"),
    ];
    let components = components.map(|(name, fields)| format!("{name}: {{source: \"{DIGEST}\", {fields}}}")).join(", ");
    let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{{components}}}}}}}");
    let Some(Document::App(app)) = parse(&text, "app.yaml", &Default::default()).expect("a manifest").pop() else { panic!("no app") };
    assert_eq!(derived::components_with_data(&app).iter().map(Name::as_str).collect::<Vec<_>>(), ["api", "db", "near", "web"]);
}

#[test]
fn lends_no_file_that_needed_auth_to_another_route() {
    let frozen = |routes: &str| {
        let routes = routes.replace("AUTH", "auth: {apiKeys: {secret: keys}}");
        freeze(&routed_app(DIGEST, &routes)).expect("the source is a digest")
    };
    for (own, other, lends) in [
        ("{host: a.test}", "{host: b.test}", true),
        ("{host: a.test}", "{host: a.test, AUTH}", true),
        ("{host: a.test, AUTH}", "{host: a.test, AUTH, timeout: 5s}", true),
        ("{host: a.test, AUTH}", "{host: a.test, AUTH}, {host: b.test, redirect: 'https://a.test'}", true),
        ("{host: a.test, exact: true}, {host: b.test, AUTH}", "{host: a.test}", false),
        ("{host: a.test, AUTH}", "{host: a.test}", false),
        ("{host: a.test, AUTH}", "{host: b.test}", false),
        ("{host: a.test, path: /in, AUTH}", "{host: a.test, path: /out}", false),
        ("{host: a.test}, {host: a.test, path: /in, AUTH}", "{host: a.test}", false),
    ] {
        assert_eq!(frozen(own).may_lend_files(&frozen(other), &"web".parse().expect("a name")), lends, "{own} to {other}");
    }
}

#[test]
fn compares_the_resources_of_a_component() {
    let frozen = |fields: &str| freeze(&app(&format!("{DIGEST}\n      {fields}"))).expect("the source is a digest");
    let resources =
        |fields: &str| frozen(&format!("resources: {{{fields}}}")).resources(&"web".parse().expect("a name")).expect("it exists");
    for less in ["instanceMemory: 128Mi", "cpu: 50m", "maxInFlight: 10", "queue: {length: 10}", "queue: {wait: 1s}"] {
        assert!(resources(less).has_less_room_than(&resources("")), "{less}");
        assert!(!resources("").has_less_room_than(&resources(less)), "{less}");
    }
    for same in ["", "memory: 8Mi", "memory: 128Mi", "timeout: 10s"] {
        assert!(!resources(same).has_less_room_than(&resources("")), "{same}");
    }
}

#[test]
fn a_field_that_this_release_lacks_hides_nothing_else() {
    let read = |kind: &str, spec: &str, objects: &[&str]| {
        let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: a}}, spec: {spec}}}").replace("DIGEST", DIGEST);
        let Some(Document::App(app)) = parse(&text, "", &BTreeMap::new()).expect(spec).pop() else { panic!("an App") };
        let frozen = freeze(&app).unwrap();
        let mut json: serde_json::Value = serde_json::from_str(&frozen.canonical).unwrap();
        objects.iter().for_each(|path| json.pointer_mut(path).expect(path)["removed"] = true.into());
        (Frozen::new(json.to_string(), frozen.spec.clone()), frozen)
    };
    let (job, original) = read("Job", "{source: 'DIGEST'}", &["/spec", "/spec/job", "/spec/components/task/resources"]);
    assert!(job.job().is_some() && job.has_work_of(&original));

    let web = "{source: 'DIGEST', triggers: {cron: {schedule: '@daily'}}, placement: {priority: 3}, \
               routes: [{host: a.test, tls: auto, auth: {apiKeys: {secret: keys}}}]}";
    let objects = ["", "/triggers/cron/0", "/placement", "/routes/0", "/routes/0/auth"].map(|path| format!("/spec/components/web{path}"));
    let (service, original) = read("App", &format!("{{components: {{web: {web}}}}}"), &objects.each_ref().map(String::as_str));
    assert_eq!(format!("{:?}", service.derived()), format!("{:?}", original.derived()));
    assert!(service.has_auth() && service.cron().len() == 1 && !service.loses_auth_in(&original));
}
