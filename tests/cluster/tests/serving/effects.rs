//! `plan` names the runs, the lost hosts and the replaced secrets of an apply, and exactly those happen.

use std::collections::BTreeSet;

use cluster_tests::{guest, node::Node, seeded::Seeded};
use serde_json::{Value, json};

use crate::jobs::job;

/// What an edit chooses from: four fields and a label of the Job, the hosts of two apps, and a password.
const CHOICES: [&[&str]; 8] = [
    &["[print, a]", "[print, b]", "[exit, 1]"],
    &["false", "false", "true"],
    &["1h", "2h"],
    &["", "", ", schedule: {cron: '0 0 29 2 *'}"],
    &["a", "b"],
    &["a.test", "b.test", "c.test"],
    &["a.test", "b.test", "c.test"],
    &["one", "two"],
];

/// The Job has its own directory, because the apps would otherwise stay as they are when it fails.
fn write_manifests(node: &Node, [args, suspend, timeout, schedule, label, left, right, password]: [&str; 8]) {
    let job = job("report", "task", &format!("retries: 0, args: {args}, suspend: {suspend}, timeout: {timeout}{schedule}"));
    let app = |name: &str, host: &str| {
        let web = format!("{{source: {}, scale: {{replicas: 0}}, routes: [{{host: {host}, path: /{name}}}]}}", guest("lean").display());
        format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {web}}}}}\n")
    };
    let secret = format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: db}}\nspec: {{data: {{password: {password}}}}}\n");
    node.write("jobs/report.yaml", &job.replace("name: report", &format!("name: report, labels: {{team: {label}}}")));
    node.write("app.yaml", &[app("left", left), app("right", right), secret].join("---\n"));
}

/// The newest run, the hosts with a route, and the Secret with its version.
fn observe(node: &Node) -> (u64, BTreeSet<String>, Value) {
    let routes = node.run("get routes").out;
    let hosts = CHOICES[5].iter().filter(|host| routes.contains(**host)).map(|host| (*host).to_owned()).collect();
    (node.json("get job report")["status"]["job"]["runs"][0]["number"].as_u64().unwrap_or(0), hosts, node.json("get secret db"))
}

#[tokio::test(flavor = "multi_thread")]
async fn random_edits_do_what_their_plan_says() {
    let (node, mut random, mut fields) = (Node::start().await, Seeded::from_env(), CHOICES.map(|choices| choices[0]));
    write_manifests(&node, fields);
    node.run("apply jobs app.yaml").expect(0);
    let (mut before, mut kinds) = (observe(&node), BTreeSet::new());
    for edit in 0..25 {
        // Otherwise the Job could be suspended or scheduled all the time.
        if edit % 3 == 0 {
            (fields[0], fields[1], fields[3]) = (CHOICES[0][random.below(3)], "false", "");
        }
        for _ in 0..random.below(6) {
            let field = random.below(CHOICES.len());
            fields[field] = CHOICES[field][random.below(CHOICES[field].len())];
        }
        write_manifests(&node, fields);
        let planned = node.json("plan jobs app.yaml")["effects"].as_array().cloned().unwrap_or_default();
        assert_eq!(node.json("apply jobs app.yaml --accept-permissions --no-gate")["effects"], json!(planned), "{fields:?}");
        let after = observe(&node);
        let named = |field: &str| planned.iter().filter_map(|effect| effect[field].as_str().map(str::to_owned)).collect::<BTreeSet<_>>();
        assert_eq!(after.0 - before.0, named("job").len() as u64, "{fields:?} {planned:?}");
        assert_eq!(&before.1 - &after.1, named("host"), "{fields:?} {planned:?}");
        assert_eq!(before.2 != after.2, named("from").contains("app.yaml"), "{fields:?} {planned:?}");
        kinds.extend(named("kind"));
        before = after;
    }
    assert!(kinds.len() >= 3, "{kinds:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_says_first_that_it_runs_and_a_default_replaces_no_secret() {
    let node = Node::start().await;
    for args in ["args: [print, a]", "args: [print, b]"] {
        node.apply(&job("report", "task", args)).expect(0);
    }
    let said = node.run("rollout undo report").expect(0).err;
    assert!(said.split("rolled back").next().is_some_and(|first| first.contains("job report starts a run")), "{said}");

    node.write("spin.toml", &spin_app("shop", "password = { default = 'changeme', secret = true }", "password = '{{ password }}'"));
    node.run("apply spin.toml --detach --var password=production").expect(0);
    let kept = node.run("apply spin.toml --detach").expect(0);
    assert!(kept.err.contains("keeps its stored value") && kept.out.contains("shop-variables unchanged"), "{kept:?}");
    node.write(".env", "SPIN_VARIABLE_PASSWORD=laptop");
    for said in [node.run("plan spin.toml").expect(2).out, node.run("apply spin.toml --detach").expect(0).err] {
        assert!(said.contains("is replaced by the value from .env") && !said.contains("laptop"), "{said}");
    }
}

fn spin_app(name: &str, variables: &str, settings: &str) -> String {
    let head = format!("spin_manifest_version = 2\n[application]\nname = '{name}'\n[variables]\n{variables}");
    let component = format!("[component.web]\nsource = '{}'\nvariables = {{ {settings} }}", guest("lean").display());
    format!("{head}\n[[trigger.http]]\nroute = '/...'\ncomponent = 'web'\n{component}")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_default_enters_a_built_secret_and_no_value_another_app() {
    let node = Node::start().await;
    let variables = "password = { default = 'changeme', secret = true }\ntoken = { default = 'none', secret = true }";
    node.write("spin.toml", &spin_app("shop", variables, "password = '{{ password }}'"));
    node.run("apply spin.toml --detach --var password=production").expect(0);
    node.write("spin.toml", &spin_app("shop", variables, "password = '{{ password }}', url = '{{ password }}/{{ token }}'"));
    assert!(node.run("apply spin.toml --detach").expect(1).err.contains("--var password=VALUE"));
    node.run("apply spin.toml --detach --accept-permissions --var password=production --var token=real").expect(0);
    node.run("apply spin.toml --detach").expect(0);
    assert!(node.run("apply spin.toml --detach --var password=rotated").expect(1).err.contains("--var token=VALUE"));

    node.write(".env", "SPIN_VARIABLE_PASSWORD=production\nSPIN_VARIABLE_TOKEN=real");
    node.write("blog/spin.toml", &spin_app("blog", "password = { default = 'public' }", "password = '{{ password }}'"));
    node.run("apply -f spin.toml -f blog --detach").expect(0);
    assert_eq!(node.json("get app blog")["spec"]["components"]["web"]["config"]["password"], "public");
}
