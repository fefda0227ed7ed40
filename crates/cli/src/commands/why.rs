//! `shoal why`: prints the steps from a URL, an app or a request id to the problem, as the server found them.

use std::time::Duration;

use api::v1::{AppView, WhyAnswer, WhyQuery, WhyState, WhyStep};
use clap::Args;
use model::{id::Name, links::LINK_DOMAIN};

use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    needs::{self, NeedReader},
    output::{
        sanitize::{sanitize, sanitize_colors},
        style::{Style, paint},
        urls::Url,
    },
    rollout_report,
    session::Session,
};

/// A worker that does not answer must not hold up the diagnosis.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub struct WhyArgs {
    /// A URL, an app, a component or an instance.
    #[arg(value_name = "URL|APP[/COMPONENT[.N]]", required_unless_present = "request", conflicts_with = "request")]
    subject: Option<String>,
    /// A request id, from the X-Request-Id of a response.
    #[arg(long, value_name = "ID")]
    request: Option<String>,
    /// The method of the request to the URL.
    #[arg(short = 'X', long, value_name = "METHOD")]
    method: Option<String>,
    /// Print the answer as JSON.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

/// Exit code 0 when the request would succeed, otherwise 1.
pub async fn run(args: WhyArgs, session: &Session) -> Outcome {
    let mut query = WhyQuery { method: args.method.map(|method| method.to_uppercase()), request: args.request, ..WhyQuery::default() };
    let mut named = None;
    match args.subject {
        Some(url) if url.contains("://") => {
            // Links are namespaced; hosts of routes are not.
            query.namespace = url.contains(&format!(".{LINK_DOMAIN}")).then(|| session.namespace());
            query.url = Some(url);
        }
        Some(text) => {
            let target = parse_target(&text, &session.namespace())?;
            query.app = Some(subject(&target));
            named = Some(target.app);
        }
        None => {}
    }
    let mut answer = session.client().await?.why(&query).await?;
    let app = match answer.component.as_ref().map(|component| &component.app).or(named.as_ref()) {
        Some(app) => session.client().await?.app(app).await.ok(),
        None => None,
    };
    if let Some(app) = &app {
        answer.steps.extend(tokio::time::timeout(LOG_TIMEOUT, need_steps(app, session)).await.unwrap_or_default());
    }
    let terminal = &session.terminal;
    match args.output {
        Some(_) => terminal.print(serde_json::to_string_pretty(&answer).expect("an answer has string keys only")),
        None => terminal.print(text(&answer, terminal.out_color)),
    }
    if let (Some(url), Some(app)) = (&query.url, &app)
        && let Some(hint) = port_hint(url, &app.status.urls)
    {
        terminal.hint(hint);
    }
    Ok(if answer.works { Exit::Done } else { Exit::Error })
}

/// What the newest revision lacks, according to its recent log.
async fn need_steps(app: &AppView, session: &Session) -> Vec<WhyStep> {
    let found = NeedReader::default().read(&rollout_report::recent_log(&app.id(), app.status.wanted, session).await);
    let step = |advice: needs::Advice| WhyStep {
        name: "log".to_owned(),
        state: WhyState::Warns,
        code: advice.code.map(|code| code.to_string()),
        help: Some(advice.help()),
        text: advice.finding,
    };
    needs::advice(&found, &app.id().name).into_iter().map(step).collect()
}

/// A hint when `url` has another port than `known`, the URLs of its app. A URL without a port may go through a proxy.
fn port_hint(url: &str, known: &[String]) -> Option<String> {
    let url = Url::parse(url).filter(|url| url.authority() != url.host)?;
    let ports: Vec<u16> =
        known.iter().filter_map(|own| Url::parse(own)).filter(|own| own.is_https == url.is_https).map(|own| own.port).collect();
    let port = ports.first().filter(|_| !ports.contains(&url.port))?;
    Some(format!("the gateway listens on port {port}, not on {}", url.port))
}

/// As [`Target::parse`]; for a host the error suggests its URL.
fn parse_target(text: &str, namespace: &Name) -> Result<Target, Failure> {
    Target::parse(text, namespace).map_err(|failure| match Url::parse(&format!("http://{text}")).filter(|url| url.host.contains('.')) {
        Some(url) => {
            let message = format!("`{text}` is neither a URL nor an app, a component or an instance");
            Failure::usage(message, format!("write it as {url}, or as APP, APP/COMPONENT or APP/COMPONENT.N"))
        }
        None => failure,
    })
}

fn subject(target: &Target) -> String {
    let component = target.component.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
    let ordinal = target.ordinal.map(|number| format!(".{number}")).unwrap_or_default();
    format!("{}{component}{ordinal}", target.app)
}

/// Without a final line end.
fn text(answer: &WhyAnswer, color: bool) -> String {
    let width = answer.steps.iter().map(|step| step.name.chars().count()).max().unwrap_or(0);
    let mut lines = vec![paint(color, Style::Bold, &answer.subject)];
    for step in &answer.steps {
        let (style, word) = match step.state {
            WhyState::Passes => (Style::Success, "ok"),
            WhyState::Warns => (Style::Warning, "look"),
            WhyState::Blocks => (Style::Error, "stop"),
        };
        let code = step.code.as_ref().map(|code| format!(" [{code}]")).unwrap_or_default();
        lines.push(format!(
            "  {:<width$}  {}  {}{code}",
            step.name,
            paint(color, style, &format!("{word:<4}")),
            sanitize_colors(&step.text, color)
        ));
        lines.extend(step.help.iter().map(|help| format!("  {:<width$}        = help: {}", "", sanitize(help))));
    }
    lines.push(paint(color, if answer.works { Style::Success } else { Style::Error }, &answer.verdict));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn reports_the_port_of_the_gateway() {
        let hint = |url: &str| port_hint(url, &["http://hello.localhost:18080/".to_owned()]);
        assert_eq!(hint("http://hello.localhost:8080/").as_deref(), Some("the gateway listens on port 18080, not on 8080"));
        for url in ["http://hello.localhost:18080/a", "http://hello.localhost/", "https://hello.localhost:8443/"] {
            assert_eq!(hint(url), None, "{url}");
        }
    }

    #[test]
    fn suggests_the_url_of_a_host() {
        let message = |text| parse_target(text, &Name::default_namespace()).expect_err(text).render(false);
        expect![[r#"
            error: `hello.localhost` is neither a URL nor an app, a component or an instance
              = help: write it as http://hello.localhost/, or as APP, APP/COMPONENT or APP/COMPONENT.N"#]]
        .assert_eq(&message("hello.localhost"));
        assert!(!message("hello/web.x").contains("http://"), "{}", message("hello/web.x"));
    }

    #[test]
    fn shows_the_blocking_step() {
        let answer: WhyAnswer = serde_json::from_value(json!({
            "subject": "GET http://hello.localhost/", "verdict": "no endpoint is ready", "works": false,
            "steps": [
                {"name": "host", "state": "passes", "text": "hello.localhost"},
                {"name": "route", "state": "warns", "text": "/ to hello/web, r2"},
                {"name": "endpoints", "state": "blocks", "text": "0 of 2 ready", "code": "E0503", "help": "shoal logs hello/web"},
            ],
        }))
        .expect("valid API JSON");
        expect![[r#"
            GET http://hello.localhost/
              host       ok    hello.localhost
              route      look  / to hello/web, r2
              endpoints  stop  0 of 2 ready [E0503]
                               = help: shoal logs hello/web
            no endpoint is ready"#]]
        .assert_eq(&text(&answer, false));
    }
}
