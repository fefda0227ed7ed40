//! One attempt of a trial: deploys the manifest, requests `/`, and reads the log.

use std::{collections::BTreeSet, path::Path, time::Duration};

use api::v1::{ApplyAnswer, ObjectAnswer};
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Response, StatusCode, body::Incoming, header};
use model::{
    Code,
    id::{AppId, RevisionNumber},
};
use tokio::time::{Instant, sleep, timeout};

use super::assets;
use crate::{
    commands::{apply, http, job, steer},
    failure::{Exit, Failure, FailureMessage},
    input::{desired_objects::DesiredObjects, documents::Documents, output_scan},
    needs::{self, Need, NeedReader},
    output::{sanitize::sanitize_line, urls::Url},
    rollout_report::{self, LOG_DELAY},
    rollout_watch::{self, Deadline, ExpectedRollout, Goal},
    session::Session,
    terminal::Terminal,
    verdict::Verdict,
};

/// Includes the compilation of a large program on a slow machine.
const JOB_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Counts from the end of the compilation. A node repeats a start that times out, and never gives up by itself.
const START_TIMEOUT: Duration = Duration::from_secs(2 * 60);

/// How often a start that goes on is reported, and checked for a cause that no waiting removes.
const LOG_INTERVAL: Duration = Duration::from_secs(20);

/// The first page often leads to a login page.
const REDIRECTS_MAX: usize = 3;

/// How long a program may answer 503 while it warms up.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(15);
const WARM_UP_INTERVAL: Duration = Duration::from_millis(500);

/// An event stream never ends, and only the start of a page is needed.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: usize = 1 << 20;

pub struct Attempt<'a> {
    pub node: &'a Session,
    pub terminal: &'a Terminal,
    /// Such a server has no page, and its start check is a call already.
    pub is_grpc: bool,
}

#[derive(Default)]
pub struct Observation {
    /// The program has started, and has answered without a server error.
    pub has_answered: bool,
    /// Its answer was not a client error either, and the page lacks no file of the project.
    pub has_page: bool,
    /// The lines of the log without their numbers, which show whether two attempts have failed alike.
    pub lines: BTreeSet<String>,
    /// What has happened, as a clause.
    pub result: String,
    pub needs: BTreeSet<Need>,
    /// The port of the program, if it gets no requests there.
    pub port: Option<u16>,
    /// The project exceeds the limits of `files`.
    pub is_too_large: bool,
    /// Whose log shows the cause of a failure.
    failed: Option<(AppId, RevisionNumber)>,
    /// For the user: what the project leaves out, or why the node has refused it.
    notes: Vec<String>,
}

impl Observation {
    pub fn failed(result: String) -> Self {
        Self { result, ..Self::default() }
    }

    pub async fn print_details(&self, node: &Session, terminal: &Terminal) {
        self.notes.iter().for_each(|note| terminal.eprint(note));
        if let Some((app, revision)) = &self.failed {
            rollout_report::print_last_log_lines(app, *revision, node).await;
        }
    }
}

impl Attempt<'_> {
    pub async fn run(&self, documents: Documents) -> Result<Observation, Failure> {
        let (answer, notes) = match self.deploy(documents).await {
            Ok(deployed) => deployed,
            Err(failure) => return refused(failure, self.node),
        };
        let mut objects: Vec<_> = answer.objects.iter().collect();
        // The app waits for its migration.
        objects.sort_by_key(|object| !object.is_job);
        let (mut reader, mut seen) = (NeedReader::default(), Observation { notes, ..Observation::default() });
        for object in objects {
            let mut missing = Vec::new();
            let ended =
                if object.is_job { self.run_job(object, &answer).await? } else { self.serve(object, &answer, &mut missing).await? };
            sleep(LOG_DELAY).await;
            let log = rollout_report::recent_log(&object.app, object.revision, self.node).await;
            reader.read(&log);
            reader.found.extend(needs::missing_files(&log, Path::new(".")));
            let ignored = if missing.is_empty() { Vec::new() } else { output_scan::ignored_names(Path::new(".")) };
            let assets: Vec<Need> = missing.iter().filter_map(|path| Need::file(assets::file_for(path, &ignored)?)).collect();
            seen.has_answered = ended.is_ok();
            seen.result = ended.unwrap_or_else(|failure| failure);
            seen.has_page = seen.has_answered && !seen.result.contains(" answers 4") && assets.is_empty();
            reader.found.extend(assets);
            seen.lines.extend(log.lines().map(|line| line.replace(|letter: char| letter.is_ascii_digit(), "")));
            if !seen.has_answered {
                seen.port = other_port(&seen.result).or_else(|| other_port(&log));
                seen.failed = Some((object.app.clone(), object.revision));
                break;
            }
        }
        Ok(Observation { needs: reader.found, ..seen })
    }

    async fn deploy(&self, documents: Documents) -> Result<(ApplyAnswer, Vec<String>), Failure> {
        let desired = DesiredObjects { accept_permissions: true, ..DesiredObjects::resolve(documents, self.node).await? };
        let mut answer = apply::write(&desired, self.node).await?;
        steer::skip_gates(&mut answer, self.node).await?;
        job::applied::start_runs(&answer, self.node).await?;
        Ok((answer, desired.documents.notes.iter().map(|note| format!("note: {note}")).collect()))
    }

    async fn run_job(&self, object: &ObjectAnswer, answer: &ApplyAnswer) -> Result<Result<String, String>, Failure> {
        let exit = job::applied::wait(object, answer, Some(JOB_TIMEOUT), self.node).await?;
        Ok(if exit == Exit::Done { Ok(String::new()) } else { Err(format!("the Job {} fails", object.app)) })
    }

    /// The inner result describes the answer of the program, or its failure.
    async fn serve(
        &self,
        object: &ObjectAnswer,
        answer: &ApplyAnswer,
        missing_assets: &mut Vec<String>,
    ) -> Result<Result<String, String>, Failure> {
        let expected = ExpectedRollout::new(object.app.clone(), object.revision, answer.index, Goal::Switch);
        let mut end = Instant::now() + START_TIMEOUT;
        let app = loop {
            let ended = rollout_watch::until_verdict(self.node, &expected, &Deadline::after(Some(LOG_INTERVAL))).await?;
            let is_compiling = ended.app.iter().flat_map(|app| &app.status.instances).any(|instance| instance.compiling.is_some());
            if is_compiling {
                end = Instant::now() + START_TIMEOUT;
            }
            match ended.verdict {
                Verdict::Done { .. } => break ended.app,
                Verdict::TimedOut { .. } if is_compiling => self.terminal.hint("the node is still compiling the program"),
                Verdict::TimedOut { missing } if Instant::now() < end && !self.waits_in_vain(object).await => {
                    self.terminal.hint(format!("still starting: {}", sanitize_line(&missing)));
                }
                Verdict::TimedOut { missing: reason } | Verdict::Failed { reason, .. } => {
                    return Ok(Err(format!("it does not start: {reason}")));
                }
                other => return Ok(Err(other.sentence(&object.app, object.revision, ended.took))),
            }
        };
        match app.and_then(|app| Url::parse(app.status.urls.first()?)).filter(|_| !self.is_grpc) {
            Some(url) => first_page(&url, missing_assets).await,
            None => Ok(Ok("it starts, and answers a call".to_owned())),
        }
    }

    async fn waits_in_vain(&self, object: &ObjectAnswer) -> bool {
        let log = rollout_report::recent_log(&object.app, object.revision, self.node).await;
        other_port(&log).is_some() || NeedReader::default().read(&log).iter().any(|need| matches!(need, Need::Connection(_)))
    }
}

/// A problem with a code is one of the project. Any other failure says nothing about it.
fn refused(failure: Failure, node: &Session) -> Result<Observation, Failure> {
    let (FailureMessage::Problems(problems, _), Exit::Error) = (&failure.message, failure.exit) else { return Err(failure) };
    Ok(Observation {
        is_too_large: problems.iter().all(|problem| problem.code == Code::E0212),
        notes: vec![failure.render(node.terminal.err_color)],
        ..Observation::failed("it cannot be deployed, for the reason above".to_owned())
    })
}

/// Follows redirects only within the app.
async fn first_page(url: &Url, missing_assets: &mut Vec<String>) -> Result<Result<String, String>, Failure> {
    let (mut path, mut redirects, warm_at) = ("/".to_owned(), 0, Instant::now() + WARM_UP_TIMEOUT);
    loop {
        let (head, body) = get(url, &path).await?.into_parts();
        let location = head.headers.get(header::LOCATION).and_then(|value| value.to_str().ok()).filter(|_| head.status.is_redirection());
        if let Some(target) = location.and_then(|target| own_path(target, &path, &url.authority())).filter(|_| redirects < REDIRECTS_MAX) {
            (path, redirects) = (target, redirects + 1);
            continue;
        }
        // The gateway marks its own errors.
        if head.status == StatusCode::SERVICE_UNAVAILABLE && !head.headers.contains_key("proxy-status") && Instant::now() < warm_at {
            sleep(WARM_UP_INTERVAL).await;
            continue;
        }
        let answered = format!("GET {path} answers {}", head.status);
        let body = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        let (is_broken, page) = match body {
            Ok(Ok(page)) => (false, page.to_bytes()),
            other => (other.is_ok_and(|body| body.is_err_and(|error| error.is::<hyper::Error>())), Default::default()),
        };
        let page = String::from_utf8_lossy(&page);
        let checks = assets::named_in(&page).into_iter().filter_map(|name| own_path(name, &path, &url.authority())).map(async |asset| {
            let answer = timeout(BODY_TIMEOUT, get(url, &asset)).await.ok()?.ok()?;
            (answer.status() == StatusCode::NOT_FOUND).then_some(asset)
        });
        missing_assets.extend(join_all(checks).await.into_iter().flatten());
        return Ok(match head.status {
            // A server that only takes other methods may answer so.
            status if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED => Err(answered),
            _ if is_broken => Err(format!("{answered}, and breaks off")),
            _ => Ok(answered),
        });
    }
}

async fn get(url: &Url, path: &str) -> Result<Response<Incoming>, Failure> {
    let request = Request::get(path).header(header::HOST, url.authority()).header(header::ACCEPT, "text/html, */*");
    let request = request.header(header::USER_AGENT, "shoal-init").body(Full::default()).map_err(anyhow::Error::from)?;
    http::send(request, "127.0.0.1", url.port).await
}

/// Where a redirect or a link from `path` to `target` leads, unless that is another site.
fn own_path(target: &str, path: &str, authority: &str) -> Option<String> {
    let target = target.trim_start_matches(&format!("http://{authority}"));
    let is_foreign = target.starts_with("//") || target.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
    let directory = if target.starts_with('/') { "" } else { &path[..=path.split('?').next()?.rfind('/')?] };
    Some(format!("{directory}{}", target.trim_start_matches("./"))).filter(|own| !is_foreign && own.parse::<hyper::Uri>().is_ok())
}

/// The port in the message of E0319, or in Go's message about a listener on loopback.
fn other_port(text: &str) -> Option<u16> {
    let of_command = || text.split_once(", and `listen.port` is")?.0.rsplit_once("listens on port ")?.1.split(' ').next();
    let of_go = || text.split_once(", which is private: ")?.0.rsplit(':').next();
    of_command().or_else(of_go)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_within_the_app() {
        for (target, expected) in [
            ("/login?next=/", Some("/login?next=/")),
            ("./login", Some("/app/login")),
            ("http://shop.localhost:1/login", Some("/login")),
            ("https://other.test/", None),
            ("//other.test/", None),
        ] {
            assert_eq!(own_path(target, "/app/a?b=/", "shop.localhost:1").as_deref(), expected, "{target}");
        }
    }

    #[test]
    fn a_message_names_the_port_of_the_program() {
        for (text, port) in [
            ("the program listens on port 3000 and 3001, and `listen.port` is 8080", Some(3000)),
            ("since the program listens only on 127.0.0.1:8081, which is private: if that is for requests, set PORT", Some(8081)),
            ("the program listens on port 3000, but does not answer", None),
        ] {
            assert_eq!(other_port(text), port, "{text}");
        }
    }
}
