//! `shoal http app/comp GET /path`: sends one request to a component through the gateway.

use std::time::{Duration, Instant};

use anyhow::Context;
use api::v1::AppView;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request, Response, body::Incoming};
use hyper_util::rt::TokioIo;
use model::{
    Code,
    app::Route,
    id::{ComponentId, Name},
    problem::Problem,
};

use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::{
        urls::{self, Url},
        views,
    },
    session::Session,
};

/// The gateway is on the host of the API.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct HttpArgs {
    /// The component.
    #[arg(value_name = "APP/COMPONENT")]
    target: String,
    /// Method and path, or the path alone for GET [default: GET /].
    #[arg(value_name = "[METHOD] PATH", num_args = 0..=2)]
    request: Vec<String>,
    /// A header of the request; can be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// The body: a text, or @FILE.
    #[arg(short, long, value_name = "TEXT|@FILE")]
    data: Option<String>,
    /// Print the status line and the headers, too.
    #[arg(short, long)]
    include: bool,
}

/// Exit code 0 below status 400, otherwise 1.
impl HttpArgs {
    pub fn writes(&self) -> bool {
        method_and_path(&self.request).is_ok_and(|(method, _)| !method.is_safe())
    }
}

pub async fn run(args: HttpArgs, session: &Session) -> Outcome {
    let (app, component) = Target::component(&args.target, &session.namespace())?;
    let (method, path) = method_and_path(&args.request)?;
    let view = session.client().await?.app(&app).await?;
    let url = url_for(&view, &component, &method, &path, &session.namespace_flag(&app.namespace))?;
    if url.is_https {
        let message = format!("`{}` answers only over HTTPS, and this command uses plain HTTP", args.target);
        return Err(Failure::new(Exit::Error, message, format!("from the gateway's machine: {}", urls::curl(&url))));
    }
    let request = request(&args, method, &url)?;
    let gateway = session.gateway_host();
    let start = Instant::now();
    let response = send(request, &gateway, url.port).await?;
    let help = format!("give `{}` a route with another host, or run this on a node:   {}", args.target, urls::curl(&url));
    let out_of_reach = urls::remote_note(&url, &gateway).map(|note| Problem::new(Code::E0501, note).help(help));
    print(response, args.include, &app.component(component), start, out_of_reach, session).await
}

fn method_and_path(words: &[String]) -> Result<(Method, String), Failure> {
    let (method, path) = match words {
        [] => ("GET", "/"),
        [path] if path.starts_with('/') => ("GET", path.as_str()),
        [method] => (method.as_str(), "/"),
        [method, path, ..] => (method.as_str(), path.as_str()),
    };
    let wrong =
        |what: &str| Failure::usage(format!("`{what}` is neither a method nor a path"), "write it like: shoal http hello/web GET /path");
    let known = method.bytes().all(|letter| letter.is_ascii_alphabetic());
    let method = Method::from_bytes(method.to_uppercase().as_bytes()).ok().filter(|_| known).ok_or_else(|| wrong(method))?;
    if path.starts_with('/') { Ok((method, path.to_owned())) } else { Err(wrong(path)) }
}

/// The URL of the first route of `component` that matches method and path, or of its first route. `within` is the `-n`
/// option for the next command.
fn url_for(app: &AppView, component: &Name, method: &Method, path: &str, within: &str) -> Result<Url, Failure> {
    let known = app.status.components.iter().any(|status| status.name == *component);
    let routes = views::routes_of(std::slice::from_ref(app));
    let named = format!("{}/{component}", app.metadata.name);
    let mut own = routes.iter().filter(|view| view.component == named);
    let fits =
        |route: &Route| (route.methods.is_empty() || route.methods.iter().any(|name| name == method.as_str())) && is_below(path, route);
    let view = own.clone().find(|view| fits(&view.route)).or_else(|| own.next()).ok_or_else(|| {
        let (what, help) = if known {
            let route = format!("routes: [{{host: {component}.localhost}}]");
            ("has no route", format!("add a route and apply the manifest; this one answers only on a node's own machine:   {route}"))
        } else {
            ("does not exist", format!("`shoal get routes {}{within}` lists the routes", app.metadata.name))
        };
        Failure::from_problem(Problem::new(Code::E0402, format!("component `{named}` {what}")).help(help))
    })?;
    let mut url = Url::parse(&view.url).ok_or_else(|| Failure::new(Exit::Error, format!("`{}` is not a URL", view.url), ""))?;
    path.clone_into(&mut url.path);
    Ok(url)
}

/// Matches whole path segments.
fn is_below(path: &str, route: &Route) -> bool {
    let path = path.split('?').next().unwrap_or_default();
    let prefix = route.path.trim_end_matches('/');
    if route.exact { path == route.path } else { path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) }
}

fn request(args: &HttpArgs, method: Method, url: &Url) -> Result<Request<Full<Bytes>>, Failure> {
    let body = match args.data.as_deref().map(|data| data.strip_prefix('@').ok_or(data)) {
        None => Bytes::new(),
        Some(Err(text)) => Bytes::copy_from_slice(text.as_bytes()),
        Some(Ok(file)) => {
            std::fs::read(file).map_err(|error| Failure::new(Exit::Error, format!("cannot read {file}: {error}"), ""))?.into()
        }
    };
    let mut request = Request::builder().method(method).uri(&url.path).header("host", url.authority());
    let agent = concat!("shoal/", env!("CARGO_PKG_VERSION"));
    let mut has_agent = false;
    for header in &args.headers {
        let (name, value) = header
            .split_once(':')
            .ok_or_else(|| Failure::usage(format!("`{header}` is not a header"), "write it like -H 'Accept: text/html'"))?;
        has_agent |= name.eq_ignore_ascii_case("user-agent");
        request = request.header(name.trim(), value.trim().as_bytes());
    }
    if !has_agent {
        request = request.header("user-agent", agent);
    }
    request.body(Full::new(body)).map_err(|error| Failure::usage(format!("invalid request: {error}"), ""))
}

pub(super) async fn send(request: Request<Full<Bytes>>, host: &str, port: u16) -> Result<Response<Incoming>, Failure> {
    let address = format!("{host}:{port}");
    let unreachable = |what: String| {
        let help = "`shoal get nodes` shows whether the worker runs; is the gateway on another machine?";
        Failure::new(Exit::Unreachable, format!("the gateway at {address} does not answer: {what}"), help)
    };
    let stream = transport::connect_tcp(&address, CONNECT_TIMEOUT).await.map_err(|error| unreachable(error.to_string()))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| unreachable(error.to_string()))?;
    // The connection ends with the response body.
    let _driver = tokio::spawn(connection);
    sender.send_request(request).await.map_err(|error| unreachable(error.to_string()))
}

/// `out_of_reach` is the error if the gateway finds no route. A node with `--public-localhost` finds it, so only the response tells.
async fn print(
    response: Response<Incoming>,
    include: bool,
    component: &ComponentId,
    start: Instant,
    out_of_reach: Option<Problem>,
    session: &Session,
) -> Outcome {
    let terminal = &session.terminal;
    let (head, mut body) = response.into_parts();
    if include {
        let mut text = format!("{:?} {}\n", head.version, head.status);
        for (name, value) in &head.headers {
            text.push_str(&format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())));
        }
        terminal.print(text);
    }
    let mut ends_line = true;
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.context("reading the body").map_err(Failure::from)?.into_data() {
            let has_no_route = || head.status == 404 && String::from_utf8_lossy(&data).contains(Code::E0501.as_str());
            if let Some(problem) = out_of_reach.as_ref().filter(|_| has_no_route()) {
                return Err(Failure::from_problem(problem.clone()));
            }
            ends_line = data.ends_with(b"\n");
            terminal.print_bytes(&data);
        }
    }
    if !ends_line && terminal.width.is_some() {
        terminal.print("");
    }
    let request_id = head.headers.get("x-request-id").and_then(|id| id.to_str().ok()).unwrap_or("-");
    terminal.hint(format!("{} from {component} in {:.1}ms, request {request_id}", head.status, start.elapsed().as_secs_f64() * 1_000.0));
    if head.status.is_server_error() {
        terminal.hint(format!("next: shoal why --request {request_id}"));
    }
    Ok(if head.status.as_u16() < 400 { Exit::Done } else { Exit::Error })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn parses_method_and_path() {
        let check = |words: &[&str], expected: Option<(&str, &str)>| {
            let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            let found = method_and_path(&words).ok();
            assert_eq!(found.as_ref().map(|(method, path)| (method.as_str(), path.as_str())), expected, "{words:?}");
        };
        check(&[], Some(("GET", "/")));
        check(&["/a?b=c"], Some(("GET", "/a?b=c")));
        check(&["post", "/a"], Some(("POST", "/a")));
        check(&["delete"], Some(("DELETE", "/")));
        check(&["GET", "a"], None);
        check(&["a/b"], None);
    }

    #[test]
    fn picks_matching_route() {
        let app = samples::app("hello", json!({}));
        let web: Name = "web".parse().expect("a name");
        let url = url_for(&app, &web, &Method::GET, "/a?b", "").expect("a route");
        assert_eq!(url.to_string(), "http://hello.localhost:8080/a?b");
        let none: Name = "none".parse().expect("a name");
        let failure = url_for(&app, &none, &Method::GET, "/", " -n team").expect_err("no component");
        assert_eq!(failure.exit, Exit::NotFound);
        assert!(failure.render(false).contains("`shoal get routes hello -n team`"), "{}", failure.render(false));
    }
}
