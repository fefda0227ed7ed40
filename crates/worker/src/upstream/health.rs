//! Decides from checks and requests whether a server gets traffic. Checks choose among servers, but never take the last server
//! away from clients while it responds. Pure.

use http::StatusCode;
use model::Code;
use runtime::TargetError;
use tokio::time::Instant;

use super::limits::{AVOID_FOR, FAILURES_MAX};

/// A server gets a request only if no server with an earlier state can take it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    Up,
    /// Its checks get no response, but requests do.
    Busy,
    /// Connections or requests have failed.
    Avoided,
    /// Its checks get no response. From here on, a server gets a request only if no instance has a better server.
    Unresponsive,
    /// Its checks get an error status, or neither checks nor requests get a response.
    Unhealthy,
    /// It gets no requests, because its checks cannot connect.
    Down,
}

/// How far a failed check got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckFailure {
    NoConnection,
    /// The server may only be busy with requests.
    NoResponse,
    /// The server has declared itself unhealthy.
    ErrorStatus,
}

#[derive(Debug, Default)]
pub struct ServerHealth {
    has_been_checked: bool,
    failed_checks: u32,
    /// The failed checks since the last good response, for as long as that response outweighs them.
    outweighed_checks: Option<u32>,
    last_failure: Option<CheckFailure>,
    /// Set once enough checks have failed.
    check_error: Option<TargetError>,
    failed_requests: u32,
    /// Set while the server is avoided.
    request_error: Option<TargetError>,
    avoided_until: Option<Instant>,
    /// The number of responses to requests.
    pub responses: u64,
}

impl ServerHealth {
    pub fn availability(&self) -> Availability {
        let is_answering = self.outweighed_checks.is_some();
        match self.last_failure.filter(|_| self.check_error.is_some()) {
            _ if self.check_error.as_ref().is_some_and(|error| error.code == Code::E0525) => Availability::Down,
            Some(CheckFailure::ErrorStatus) => Availability::Unhealthy,
            Some(CheckFailure::NoResponse) if !is_answering && self.failed_requests < FAILURES_MAX => Availability::Unresponsive,
            Some(CheckFailure::NoResponse) if !is_answering => Availability::Unhealthy,
            Some(CheckFailure::NoConnection) if !is_answering => Availability::Down,
            _ if self.request_error.is_some() => Availability::Avoided,
            Some(_) => Availability::Busy,
            None => Availability::Up,
        }
    }

    /// Why it is not up.
    pub fn error(&self) -> Option<&TargetError> {
        self.check_error.as_ref().or(self.request_error.as_ref())
    }

    /// Whether the last check and the last request have succeeded.
    pub fn is_clean(&self) -> bool {
        self.has_been_checked && self.error().is_none() && self.failed_checks == 0 && self.failed_requests == 0
    }

    pub fn check_passed(&mut self, now: Instant) {
        if self.check_error.is_some() || self.avoided_until.is_none_or(|until| now >= until) {
            self.request_error = None;
        }
        self.has_been_checked = true;
        self.failed_checks = 0;
        self.check_error = None;
    }

    pub fn check_failed(&mut self, failure: CheckFailure, error: TargetError, unhealthy_after: u32) {
        self.failed_checks = self.failed_checks.saturating_add(1);
        self.last_failure = Some(failure);
        self.outweighed_checks = self.outweighed_checks.map(|checks| checks + 1).filter(|checks| *checks < unhealthy_after);
        if !self.has_been_checked || self.check_error.is_some() || self.failed_checks >= unhealthy_after || error.code == Code::E0525 {
            self.check_error = Some(error);
        }
        self.has_been_checked = true;
    }

    pub fn request_answered(&mut self, status: StatusCode) {
        self.responses += 1;
        self.failed_requests = 0;
        self.request_error = None;
        if !status.is_server_error() {
            self.outweighed_checks = Some(0);
        }
    }

    pub fn request_failed(&mut self, error: TargetError, now: Instant) {
        self.failed_requests = self.failed_requests.saturating_add(1);
        if self.failed_requests >= FAILURES_MAX {
            self.request_error = Some(error);
            self.avoided_until = Some(now + AVOID_FOR);
        }
    }

    /// The server may be restarting, so the next successful check ends this.
    pub fn connect_failed(&mut self, error: TargetError) {
        self.failed_requests = 0;
        self.request_error = Some(error);
        self.avoided_until = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events are letters. A check: passed, failed to connect, was denied, timed out, or got a bad status. A request: answered, answered
    /// with an error, lost, or refused a connection. `w` waits. The result is the state after each event, with `N` for unresponsive
    /// and `S` for unhealthy.
    #[track_caller]
    fn check(events: &str, expected: &str) {
        let mut health = ServerHealth::default();
        let mut now = Instant::now();
        let states = events.chars().map(|event| {
            let error = TargetError::new(if event == 'd' { Code::E0525 } else { Code::E0521 }, "failed");
            match event {
                'p' => health.check_passed(now),
                'f' | 'd' => health.check_failed(CheckFailure::NoConnection, error, 3),
                't' => health.check_failed(CheckFailure::NoResponse, error, 3),
                's' => health.check_failed(CheckFailure::ErrorStatus, error, 3),
                'a' => health.request_answered(StatusCode::NOT_FOUND),
                'e' => health.request_answered(StatusCode::INTERNAL_SERVER_ERROR),
                'l' => health.request_failed(error, now),
                'r' => health.connect_failed(error),
                _ => now += AVOID_FOR,
            }
            assert_eq!(health.error().is_none(), health.availability() == Availability::Up);
            ['U', 'B', 'A', 'N', 'S', 'D'][health.availability() as usize]
        });
        assert_eq!(states.collect::<String>(), expected, "{events}");
    }

    #[test]
    fn checks_take_a_server_out_and_requests_only_lower_its_rank() {
        check("fpffpfffp", "DUUUUUUDU");
        check("pda", "UDD");
        check("prrrrpra", "UAAAAUAU");
        check("pllallall", "UUUUUUUUU");
        check("plllpwpla", "UUUAAAUAU");
        check("plllrp", "UUUAAU");
        check("plllfffp", "UUUAAADU");
    }

    #[test]
    fn responses_keep_a_server_in_use_but_behind_servers_that_pass_their_checks() {
        check("pttattatt", "UUUUBBBBB");
        check("patttatttp", "UUUUNBBBNU");
        check("ta", "NB");
        check("pfffar", "UUUDBA");
        check("ptetete", "UUUUUNN");
        check("psasasap", "UUUUUSSU");
    }

    #[test]
    fn a_server_that_accepts_connections_is_never_down() {
        check("ptttllle", "UUUNNNSN");
        check("ptttllls", "UUUNNNSS");
        check("ptttlllp", "UUUNNNSU");
        check("pssslll", "UUUSSSS");
    }
}
