//! Django with the settings for development runs only on `localhost` hosts.

use cluster_tests::{guest, node::Node, raw};

use crate::guests::parity::{self, shoal};

const PROJECT: &str = "
import os
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

def debug(request):
    settings.DEBUG = True
    return HttpResponse()

urlpatterns = [path('', lambda request: HttpResponse('home')), path('debug', debug)]
settings.configure(DEBUG=os.environ['DEBUG'] == 'on', SECRET_KEY=os.environ['KEY'], ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__)
application = get_wsgi_application()
";

const LIMITS: &str = "reuse: {mode: serial, sandboxes: 1, maxRequests: 0}, resources: {memory: 256Mi, cpuTime: 2m, timeout: 3m}";

#[tokio::test(flavor = "multi_thread")]
async fn debug_and_the_generated_key_fail_the_deployment_to_a_public_host() {
    if !super::has_tools() {
        return;
    }
    let project = parity::directory_with(&[("app.py", PROJECT), ("requirements.txt", "django>=5.2,<5.3")]);
    shoal(project.path(), "componentize app.py").expect(0);
    let node = parity::node_with_code("python").await;
    let apply = |debug: &str, key: &str, routes: &str| {
        let source = project.path().join("app.wasm");
        let env = format!("{{DEBUG: '{debug}', KEY: {key}}}");
        let web = format!("{{source: {}, scale: {{replicas: 1}}, {LIMITS}, env: {env}, routes: [{routes}]}}", source.display());
        let spec = format!("{{rollout: {{autoRollback: false}}, components: {{web: {web}}}}}");
        node.apply_with_permissions(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {spec}}}"))
    };
    let (local, both) = ("{host: shop.localhost}", "{host: shop.localhost}, {host: shop.example}");
    apply("on", "django-insecure-a", local).expect(0);
    parity::keep_code(&node, "python");
    assert!(raw::get(&node.http, "shop.localhost", "/missing").await.unwrap().body.contains("URLconf"));
    for (debug, key, remedy) in [("on", "own", "set `DEBUG = False`"), ("off", "django-insecure-a", "a new `SECRET_KEY`")] {
        let applied = apply(debug, key, both).expect(8);
        let said = format!("{}{}", applied.out, applied.err);
        assert!(said.contains("E0318") && said.contains("shop.example") && said.contains(remedy), "{said}");
    }
    check_links(&node, &format!("{{source: {}, {LIMITS}, env: {{DEBUG: 'on', KEY: own}}}}", project.path().join("app.wasm").display()))
        .await;
    apply("off", "own", both).expect(0);
    let get = async |path| raw::get(&node.http, "shop.example", path).await.unwrap();
    assert_eq!(get("/").await.body, "home");
    get("/debug").await;
    let refused = get("/missing").await;
    assert_eq!((refused.status, refused.body.as_str()), (500, "Internal Server Error"));

    let open = Node::start_in(node.cut_power(), &["--public-localhost"]).await;
    let web = format!(
        "{{source: {}, {LIMITS}, env: {{DEBUG: 'on', KEY: own}}, routes: [{{host: a.localhost}}]}}",
        project.path().join("app.wasm").display()
    );
    let applied = open.apply_with_permissions(&app("local", &format!("web: {web}"))).expect(8);
    assert!(format!("{}{}", applied.out, applied.err).contains("which --public-localhost opens"), "{applied:?}");
}

fn app(name: &str, components: &str) -> String {
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{{components}}}}}}}")
}

/// `shop/web` serves with `DEBUG` on `localhost`, and `django` is another such component.
async fn check_links(node: &Node, django: &str) {
    let front = |to: &str, host: &str| {
        format!("front: {{source: {}, links: {{http: {{django: {{to: {to}}}}}}}, routes: [{{host: {host}}}]}}", guest("caller").display())
    };
    let applied = node.apply_with_permissions(&app("linked", &format!("{}, web: {django}", front("web", "linked.example")))).expect(8);
    let said = format!("{}{}", applied.out, applied.err);
    assert!(said.contains("E0318") && said.contains("linked.example"), "{said}");
    node.run("delete app linked --yes").expect(0);

    node.apply_with_permissions(&app("other", &front("shop/web", "other.example"))).expect(0);
    let refused = raw::get(&node.http, "other.example", "/?url=http://django.internal/missing").await.unwrap();
    assert_eq!((refused.status, refused.body.as_str()), (500, "Internal Server Error"));
    node.until_says("logs shop", "a call from another app").await;
}
