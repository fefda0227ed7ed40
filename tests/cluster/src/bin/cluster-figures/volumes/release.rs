//! Releases of Django's default project with the manifest of `shoal init`, while requests write to its database.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::{cluster::Cluster, node::Node};
use harness::{command, statistics::percentile};

use super::traffic::{REQUESTS_PER_SECOND, Traffic};
use crate::{Table, millis};

const DJANGO: &str = "django>=5.2,<5.3";

/// The default project has no short request that writes. This view is appended to its `urls.py`.
const VIEW: &str = r#"
from django.http import HttpResponse
from django.views.decorators.csrf import csrf_exempt


@csrf_exempt
def visit(request, number):
    request.session["visit"] = number
    return HttpResponse("RELEASE")


urlpatterns.append(path("visits/<int:number>", visit))
"#;

/// Longer than `resources.queue.wait`, so that only the gateway fails a request.
const PATIENCE: Duration = Duration::from_secs(30);

/// The traffic before and after a release.
const MARGIN: Duration = Duration::from_secs(1);

/// The manifests that are applied, with the names of their rows.
const MANIFESTS: [(&str, &str); 2] = [("app.yaml", "with the Job, which finds no migration"), ("without-job.yaml", "without the Job")];

struct Project<'a> {
    node: &'a Node,
    directory: &'a Path,
    /// The `urls.py` that Django generated.
    urls: String,
    release: u32,
}

/// Measurements of several releases.
#[derive(Default)]
struct Releases {
    gaps_ms: Vec<f64>,
    requests: usize,
    failed: usize,
}

pub async fn measure(rounds: u32) -> Table {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let shop = directory.path().join("shop");
    start_project(directory.path());
    let cluster = Cluster::with_fast_elections(3).await;
    let mut project = Project::deploy(&cluster.nodes[0], &shop);
    let mut rows = Vec::new();
    for (manifest, what) in MANIFESTS {
        let mut releases = Releases::default();
        for _ in 0..rounds {
            project.release(manifest, &mut releases).await;
        }
        let [median, longest] = [50, 100].map(|percent| format!("{:.0}", percentile(&mut releases.gaps_ms, percent)));
        let [requests, failed] = [releases.requests, releases.failed].map(|count| count.to_string());
        rows.push(vec![what.to_owned(), rounds.to_string(), median, longest, "< 2000".to_owned(), requests, failed]);
    }
    cluster.stop().await;
    Table {
        title: "Releases of Django with SQLite on a Volume",
        how: format!(
            "three servers; the project of `django-admin startproject` has the manifest of `shoal init`, and one more view, which saves a \
             session and changes in each release; it gets {REQUESTS_PER_SECOND} POST requests per second; the gap is the longest time between two \
             successful responses during `shoal apply`"
        ),
        head: &["release", "times", "gap p50 ms", "max ms", "goal", "requests", "failed"],
        rows,
    }
}

/// Creates the project `shop` in `directory`.
fn start_project(directory: &Path) {
    let run = |program: &Path, arguments: &[&str]| {
        command::output(Command::new(program).args(arguments).current_dir(directory)).expect("Python creates a Django project");
    };
    run(Path::new("python3"), &["-m", "venv", "tools"]);
    run(&directory.join("tools/bin/pip"), &["install", "--quiet", "--no-compile", DJANGO]);
    run(&directory.join("tools/bin/django-admin"), &["startproject", "shop"]);
    fs::write(directory.join("shop/requirements.txt"), DJANGO).expect("the requirements are written");
}

impl<'a> Project<'a> {
    fn deploy(node: &'a Node, directory: &'a Path) -> Self {
        let read = |name: &str| fs::read_to_string(directory.join(name)).expect("the project has the file");
        let mut project = Self { node, directory, urls: read("shop/urls.py"), release: 0 };
        project.edit();
        project.shoal(&["init", "--name", "shop"]);
        let manifest = read("app.yaml");
        let documents: Vec<&str> = manifest.split("---\n").filter(|document| !document.contains("\nkind: Job\n")).collect();
        fs::write(directory.join("without-job.yaml"), documents.join("---\n")).expect("the manifest is written");
        project.shoal(&["apply", "-f", "app.yaml", "--build", "--accept-permissions"]);
        project
    }

    /// The build precedes the traffic, because it would take CPU time from the servers.
    async fn release(&mut self, manifest: &str, releases: &mut Releases) {
        self.edit();
        self.shoal(&["build", "-f", manifest]);
        let mut traffic = Traffic::start(&self.node.http, "shop.localhost", "/visits", PATIENCE);
        traffic.acknowledged_after(Instant::now() + MARGIN).await;
        let start = Instant::now();
        self.shoal(&["apply", "-f", manifest]);
        traffic.acknowledged_after(Instant::now() + MARGIN).await;
        let exchanges = traffic.finish().await;

        let answered: Vec<_> = exchanges.iter().filter(|exchange| exchange.outcome.is_ok()).collect();
        assert_eq!(answered.last().map(|last| &last.outcome), Some(&Ok(self.release.to_string())), "the new release answers");
        let gaps = answered.windows(2).filter(|pair| pair[1].ended > start).map(|pair| pair[1].ended - pair[0].ended);
        let gap = gaps.max().unwrap_or_default();
        eprintln!("release {}: a gap of {gap:.2?}", self.release);
        releases.gaps_ms.push(millis(gap));
        releases.requests += exchanges.len();
        releases.failed += exchanges.len() - answered.len();
    }

    fn edit(&mut self) {
        self.release += 1;
        let urls = self.urls.clone() + &VIEW.replace("RELEASE", &self.release.to_string());
        fs::write(self.directory.join("shop/urls.py"), urls).expect("the view is written");
    }

    fn shoal(&self, arguments: &[&str]) {
        let start = Instant::now();
        command::output(self.node.command(arguments).current_dir(self.directory)).expect("the command succeeds");
        eprintln!("shoal {}: {:.1?}", arguments.join(" "), start.elapsed());
    }
}
