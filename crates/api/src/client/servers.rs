//! Server selection and retries. A write has an idempotency key that is the same for all tries, so a server that has
//! already applied it returns the first result.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use model::Code;
use tokio::time::{Instant, sleep};
use transport::AuthorityDigest;

use super::{
    connection::{self, Answer},
    error::{ClientError, IN_DOUBT},
    server_address::Server,
    stale_reads::StaleReads,
    token::Token,
    wait_reporter::WaitReporter,
};
use crate::{
    limits::CALL_MAX,
    peer::IDEMPOTENCY_HEADER,
    v1::{ErrorBody, ErrorDetail, NAME_HEADER},
};

/// The server has no leader. Nothing was written.
const NO_LEADER: Code = Code::E0422;

/// The pause before a retry. A new leader or a restart takes less than a second.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The same for all tries of a write.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(IDEMPOTENCY_HEADER);

/// The servers of a cluster, the credentials, and the retry settings.
#[derive(Debug, Clone)]
pub(super) struct Servers {
    all: Arc<[Server]>,
    /// The index of the server that answered last.
    preferred: Arc<AtomicUsize>,
    /// Has a cross-signature from the pinned one.
    replacement_authority: Arc<OnceLock<AuthorityDigest>>,
    pub(super) token: Option<Token>,
    /// For the audit log.
    pub(super) name: Option<HeaderValue>,
    pub(super) patience: Duration,
    /// If stale reads are allowed.
    pub(super) stale_reads: Option<StaleReads>,
    /// Reports what a slow server waits for.
    pub(super) wait_reporter: Option<WaitReporter>,
}

impl Servers {
    pub(super) fn new(all: Vec<Server>) -> Self {
        assert!(!all.is_empty(), "a client has at least one server");
        let preferred = Arc::default();
        let replaced = Arc::default();
        Self {
            all: all.into(),
            preferred,
            replacement_authority: replaced,
            token: None,
            name: None,
            patience: Duration::ZERO,
            stale_reads: None,
            wait_reporter: None,
        }
    }

    /// The server that answered last, or the first one.
    pub(super) fn preferred(&self) -> &Server {
        &self.all[self.preferred.load(Ordering::Relaxed) % self.all.len()]
    }

    /// The authority that replaced the pinned one.
    pub(super) fn replacement_authority(&self) -> Option<AuthorityDigest> {
        self.replacement_authority.get().copied()
    }

    /// Starts the next call at the next server.
    pub(super) fn skip_server(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn all(&self) -> &[Server] {
        &self.all
    }

    /// Runs `call` and reports what the preferred server waits for if it takes long.
    pub(super) async fn with_wait_reports<A>(&self, call: impl Future<Output = A>) -> A {
        let Some(reporter) = &self.wait_reporter else { return call.await };
        tokio::select! {
            biased;
            ended = call => ended,
            never = reporter.run(self.stale_reads.is_some(), || self.preferred().clone()) => match never {},
        }
    }

    /// Runs `call` on the preferred server, and on the others in turn while they are unreachable.
    pub(super) async fn first_reachable<A, F>(&self, call: impl Fn(Server) -> F) -> Result<A, ClientError>
    where
        F: Future<Output = Result<A, ClientError>>,
    {
        self.with_renewal(call, |_| false).await
    }

    /// As [`Self::first_reachable`], for a call that may return status 401 as a success. If a server rejects a renewable token, the
    /// call is repeated once with a new token.
    pub(super) async fn with_renewal<A, F>(&self, call: impl Fn(Server) -> F, is_unauthorized: fn(&A) -> bool) -> Result<A, ClientError>
    where
        F: Future<Output = Result<A, ClientError>>,
    {
        let mut rejected: Option<Token> = None;
        loop {
            let obtained = self.token.as_ref().and_then(Token::source).map(|source| source.obtain(rejected.clone()));
            let sent = match obtained {
                Some(obtained) => Some(obtained.await.map_err(login_error)?),
                None => None,
            };
            let result = self.try_in_turn(&call).await;
            let is_rejected = match &result {
                Ok(answer) => is_unauthorized(answer),
                Err(error) => matches!(error, ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. }),
            };
            if !is_rejected || sent.is_none() || rejected.is_some() {
                return result;
            }
            rejected = sent;
        }
    }

    async fn try_in_turn<A, F>(&self, call: impl Fn(Server) -> F) -> Result<A, ClientError>
    where
        F: Future<Output = Result<A, ClientError>>,
    {
        let start = self.preferred.load(Ordering::Relaxed);
        let mut unreachable = Vec::new();
        for step in 0..self.all.len() {
            let at = (start + step) % self.all.len();
            match call(self.all[at].clone()).await {
                Err(error @ ClientError::Unreachable { .. }) => unreachable.push(error),
                ended => {
                    self.preferred.store(at, Ordering::Relaxed);
                    return ended;
                }
            }
        }
        if unreachable.len() == 1 {
            return Err(unreachable.remove(0));
        }
        Err(ClientError::NoneReachable { tried: unreachable })
    }

    /// Sends a request and reads the complete response. Retries within `patience` if nothing was written or the outcome
    /// of a write is unknown. After such a try, only a response about the write itself settles its outcome.
    pub(super) async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        bytes_max: usize,
    ) -> Result<(Server, Answer), ClientError> {
        self.with_wait_reports(self.exchange_with_retries(method, path, body, bytes_max)).await
    }

    async fn exchange_with_retries(&self, method: Method, path: &str, body: Option<Vec<u8>>, bytes_max: usize) -> CallResult {
        let body = body.map(Bytes::from);
        let patient_until = Instant::now() + self.patience;
        // Servers return the first result for a repeated key.
        let key = (!method.is_safe()).then(|| HeaderValue::from_str(&uuid::Uuid::now_v7().to_string()).expect("a UUID is a header"));
        let is_open = crate::v1::OPEN_PATHS.contains(&path);
        let known = self.stale_reads.as_ref().filter(|_| method == Method::GET);
        let path = known.map_or_else(|| path.to_owned(), |known| known.path(path));
        let path = path.as_str();
        let mut tries = 0_usize;
        let mut doubt = None;
        loop {
            let send = |server: Server| {
                let method = method.clone();
                let body = body.clone();
                let key = key.clone();
                async move {
                    let mut request = connection::request(&server, method, path, body)?;
                    if let Some(key) = key {
                        request.headers_mut().insert(IDEMPOTENCY_KEY, key);
                    }
                    match (&self.token, &self.name) {
                        (Some(token), _) => token.sign(request.headers_mut()),
                        (None, Some(name)) => drop(request.headers_mut().insert(NAME_HEADER, name.clone())),
                        (None, None) => {}
                    }
                    let answer = connection::answer(&server, request, CALL_MAX, bytes_max).await?;
                    Ok((server, answer))
                }
            };
            let ended = if is_open { self.try_in_turn(send).await } else { self.with_renewal(send, is_unauthorized).await };
            let doubtful = !method.is_safe() && is_in_doubt(&ended);
            let wait = match &ended {
                _ if doubtful && creates_secret(path) => None,
                Ok((_, answer)) => retry_delay(&method, answer),
                // The next server recognizes the key. With an unknown outcome, an unreachable server is retried too,
                // because it may know the result.
                Err(error) => (error.may_have_taken_effect() || doubt.is_some() && error.is_transient()).then_some(RETRY_PAUSE),
            };
            if let Some(shown) = ended.as_ref().ok().and_then(|(_, answer)| answer.replacement_authority) {
                self.replacement_authority.get_or_init(|| shown);
            }
            match wait {
                Some(wait) if Instant::now() + wait <= patient_until => {
                    // Tries the other servers at once, and pauses after each round.
                    self.skip_server();
                    tries += 1;
                    if ended.is_err() || tries.is_multiple_of(self.all.len()) {
                        sleep(wait).await;
                    }
                    if doubtful {
                        doubt = Some(into_error(ended));
                    }
                }
                _ if doubtful => return Err(ClientError::InDoubt { source: Box::new(into_error(ended)) }),
                _ => match doubt {
                    Some(doubt) if !settles_outcome(&ended, path) => return Err(ClientError::InDoubt { source: Box::new(doubt) }),
                    _ => {
                        known.zip(ended.as_ref().ok()).inspect(|(known, (_, answer))| known.record(answer.stale.as_ref()));
                        return ended;
                    }
                },
            }
        }
    }
}

fn is_unauthorized((_, answer): &(Server, Answer)) -> bool {
    answer.status == StatusCode::UNAUTHORIZED
}

/// A failure to obtain a token. The call itself was not sent.
fn login_error(error: ErrorDetail) -> ClientError {
    let status = if error.code == Code::E0423.as_str() { StatusCode::UNAUTHORIZED } else { StatusCode::SERVICE_UNAVAILABLE };
    ClientError::Refused { status, error: Box::new(error) }
}

/// Whether the response contains a new secret. Servers do not store it, so a retry would create a second one.
fn creates_secret(path: &str) -> bool {
    ["/v1/tokens", "/v1/join-tokens"].contains(&path)
}

/// The result of one try.
type CallResult = Result<(Server, Answer), ClientError>;

/// The delay before a retry: for a read as requested by the server, for a write only if it was not applied or has an
/// idempotency key on record.
fn retry_delay(method: &Method, answer: &Answer) -> Option<Duration> {
    if answer.status != StatusCode::SERVICE_UNAVAILABLE {
        return None;
    }
    answer.retry_after.filter(|_| match error_code(answer).as_deref().and_then(Code::parse) {
        Some(NO_LEADER | IN_DOUBT) => true,
        // The database of a provider needs an operator.
        Some(Code::E0441 | Code::E0442) => false,
        _ => method.is_safe(),
    })
}

fn error_code(answer: &Answer) -> Option<String> {
    serde_json::from_slice::<ErrorBody>(&answer.bytes).ok().map(|body| body.error.code)
}

/// Whether a write may have taken effect.
fn is_in_doubt(ended: &CallResult) -> bool {
    match ended {
        Ok((_, answer)) => !answer.status.is_success() && error_code(answer).as_deref() == Some(IN_DOUBT.as_str()),
        Err(error) => error.may_have_taken_effect(),
    }
}

/// Whether the response is about the call itself and so settles its outcome, including earlier tries. Server errors do
/// not, and neither do authentication errors or a missing node, which the call itself may have caused.
fn settles_outcome(ended: &CallResult, path: &str) -> bool {
    let Ok((_, answer)) = ended else { return false };
    match answer.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::MISDIRECTED_REQUEST => false,
        // Nodes are looked up by name before the idempotency key.
        StatusCode::NOT_FOUND => !["/v1/members/", "/v1/nodes/"].iter().any(|nodes| path.starts_with(nodes)),
        status => !status.is_server_error(),
    }
}

/// The error of a try.
fn into_error(ended: CallResult) -> ClientError {
    match ended {
        Ok((server, answer)) => ClientError::refused(&server, answer.status, &answer.bytes),
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn servers(count: usize) -> Servers {
        Servers::new((1..=count).map(|port| Server::Http(format!("127.0.0.1:{port}"))).collect())
    }

    fn unreachable(server: Server) -> ClientError {
        ClientError::Unreachable { server, source: io::ErrorKind::ConnectionRefused.into() }
    }

    #[tokio::test]
    async fn tries_next_server_only_when_unreachable() {
        let servers = servers(3);
        let third = servers.all()[2].clone();
        let answered = servers.first_reachable(async |server| if server == third { Ok(3) } else { Err(unreachable(server)) }).await;
        assert_eq!(answered.ok(), Some(3));
        assert_eq!(servers.preferred(), &third, "the next call starts at the server that answered");

        let asked = AtomicUsize::new(0);
        let broken = servers
            .first_reachable(async |server| {
                asked.fetch_add(1, Ordering::Relaxed);
                Err::<(), _>(ClientError::Broken { server, source: "gone".into() })
            })
            .await;
        assert!(matches!(broken, Err(ClientError::Broken { .. })), "{broken:?}");
        assert_eq!(asked.into_inner(), 1, "it may have taken effect");
    }

    #[tokio::test]
    async fn error_lists_all_unreachable_servers() {
        let error = servers(2).first_reachable(async |server| Err::<(), _>(unreachable(server))).await.expect_err("no server answers");
        let text = error.to_string();
        assert!(text.contains("http://127.0.0.1:1") && text.contains("http://127.0.0.1:2"), "{text}");
        assert_eq!(error.code(), "E0605");
        let one = servers(1).first_reachable(async |server| Err::<(), _>(unreachable(server))).await.expect_err("no server answers");
        assert!(matches!(one, ClientError::Unreachable { .. }), "{one:?}");
    }

    #[test]
    fn only_answers_about_the_call_settle_its_outcome() {
        let response = |status: u16| {
            let status = StatusCode::from_u16(status).expect("a status");
            Ok((
                servers(1).all()[0].clone(),
                Answer { status, retry_after: None, date: None, replacement_authority: None, stale: None, bytes: Bytes::new() },
            ))
        };
        let untrusted = ClientError::Broken { server: servers(1).all()[0].clone(), source: "it is of another cluster".into() };
        for (path, ended, expected) in [
            ("/v1/apply", response(200), true),
            ("/v1/apply", response(409), true),
            ("/v1/tokens/k3v9", response(404), true),
            ("/v1/tokens/k3v9", response(401), false),
            ("/v1/nodes/node-2", response(404), false),
            ("/v1/apply", response(503), false),
            ("/v1/apply", response(507), false),
            ("/v1/apply", Err(unreachable(servers(1).all()[0].clone())), false),
            ("/v1/apply", Err(untrusted), false),
        ] {
            assert_eq!(settles_outcome(&ended, path), expected, "{path} {ended:?}");
        }
    }

    #[test]
    fn retries_writes_only_when_safe() {
        let check = |method: Method, status: u16, code: &str, retry_after: Option<u64>, expected: Option<u64>| {
            let body = serde_json::json!({"error": {"code": code, "message": "no", "help": ""}}).to_string();
            let status = StatusCode::from_u16(status).expect("a status");
            let retry_after = retry_after.map(Duration::from_secs);
            let answer = Answer { status, retry_after, date: None, replacement_authority: None, stale: None, bytes: body.into() };
            assert_eq!(retry_delay(&method, &answer), expected.map(Duration::from_secs), "{method} {status} {code} {retry_after:?}");
        };
        check(Method::GET, 503, "E0407", Some(1), Some(1));
        check(Method::GET, 503, "E0422", Some(2), Some(2));
        check(Method::GET, 503, "E0441", Some(1), None);
        check(Method::POST, 503, "E0422", Some(1), Some(1));
        check(Method::DELETE, 503, "E0407", Some(1), None);
        check(Method::DELETE, 503, "E0431", Some(1), Some(1));
        check(Method::DELETE, 500, "E0431", Some(1), None);
        check(Method::GET, 503, "E0422", None, None);
        check(Method::GET, 500, "E0422", Some(1), None);
    }
}
