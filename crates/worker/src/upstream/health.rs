//! Decides from checks and requests whether a server gets traffic. Checks choose among servers, but never take the last server
//! away from clients while it responds. Pure.

use http::StatusCode;
use model::Code;
use runtime::TargetError;
use tokio::time::Instant;

use super::limits::{AVOID_FOR, FAILURES_MAX};

/// In order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    Up,
    /// It gets a request only if no server that is up can take it.
    Avoided,
    /// It fails its checks, and gets a request only if no node has a better server.
    Unhealthy,
    /// It gets no requests. That always takes failed checks, so no client can take a service down.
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
    /// Consecutive failed checks that count against the server.
    failed_checks: u32,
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
        match self.last_failure.filter(|_| self.check_error.is_some()) {
            Some(CheckFailure::NoConnection) => Availability::Down,
            Some(CheckFailure::NoResponse) if self.failed_requests >= FAILURES_MAX => Availability::Down,
            Some(_) => Availability::Unhealthy,
            None if self.request_error.is_some() => Availability::Avoided,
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
        self.forget_failed_checks();
    }

    pub fn check_failed(&mut self, failure: CheckFailure, error: TargetError, unhealthy_after: u32) {
        self.failed_checks = self.failed_checks.saturating_add(1);
        self.last_failure = Some(failure);
        if !self.has_been_checked || self.check_error.is_some() || self.failed_checks >= unhealthy_after || error.code == Code::E0525 {
            self.check_error = Some(error);
        }
        self.has_been_checked = true;
    }

    /// A good response outweighs checks that got no response, but not the server's own verdict or an egress rule.
    pub fn request_answered(&mut self, status: StatusCode) {
        self.responses += 1;
        self.failed_requests = 0;
        self.request_error = None;
        let is_denied = self.check_error.as_ref().is_some_and(|error| error.code == Code::E0525);
        if !status.is_server_error() && self.last_failure != Some(CheckFailure::ErrorStatus) && !is_denied {
            self.forget_failed_checks();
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

    fn forget_failed_checks(&mut self) {
        self.failed_checks = 0;
        self.last_failure = None;
        self.check_error = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events are letters. A check: passed, failed to connect, was denied, timed out, or got a bad status. A request: answered, answered
    /// with an error, lost, or refused a connection. `w` waits. The result is the state after each event, with `S` for unhealthy.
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
            ['U', 'A', 'S', 'D'][health.availability() as usize]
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
    fn responses_outweigh_checks_without_a_response() {
        check("pttattatt", "UUUUUUUUU");
        check("ptttata", "UUUSUUU");
        check("ta", "SU");
        check("pfffa", "UUUDU");
        check("ptetete", "UUUUUSS");
        check("psasasap", "UUUUUSSU");
    }

    #[test]
    fn a_server_that_accepts_connections_is_down_only_while_it_answers_nothing() {
        check("ptttllle", "UUUSSSDS");
        check("ptttllls", "UUUSSSDS");
        check("ptttlllp", "UUUSSSDU");
        check("pssslll", "UUUSSSS");
    }
}
