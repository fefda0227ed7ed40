//! Decides from checks and requests whether a server gets traffic. Pure.

use model::Code;
use runtime::TargetError;
use tokio::time::Instant;

use super::limits::{AVOID_FOR, FAILURES_MAX};

/// In order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Availability {
    Up,
    /// It gets a request only if no server that is up can take it.
    Avoided,
    /// It gets no requests. Only checks lead here, so no client can take a service down.
    #[default]
    Down,
}

#[derive(Debug, Default)]
pub struct ServerHealth {
    pub availability: Availability,
    /// Why it is not up.
    pub error: Option<TargetError>,
    failed_checks: u32,
    failed_requests: u32,
    avoided_until: Option<Instant>,
}

impl ServerHealth {
    /// Whether the last check and the last request have succeeded.
    pub fn is_clean(&self) -> bool {
        self.availability == Availability::Up && self.failed_checks == 0 && self.failed_requests == 0
    }

    pub fn check_passed(&mut self, now: Instant) {
        self.failed_checks = 0;
        if self.availability == Availability::Down || self.avoided_until.is_none_or(|until| now >= until) {
            self.set_up();
        }
    }

    pub fn check_failed(&mut self, error: TargetError, unhealthy_after: u32) {
        self.failed_checks = self.failed_checks.saturating_add(1);
        if self.availability == Availability::Down || self.failed_checks >= unhealthy_after || error.code == Code::E0525 {
            self.availability = Availability::Down;
            self.error = Some(error);
        }
    }

    /// A response has arrived, with any status.
    pub fn request_answered(&mut self) {
        self.failed_requests = 0;
        if self.availability == Availability::Avoided {
            self.set_up();
        }
    }

    pub fn request_failed(&mut self, error: TargetError, now: Instant) {
        self.failed_requests = self.failed_requests.saturating_add(1);
        if self.failed_requests >= FAILURES_MAX {
            self.avoid(error, Some(now + AVOID_FOR));
        }
    }

    /// The server may be restarting, so the next successful check ends this.
    pub fn connect_failed(&mut self, error: TargetError) {
        self.failed_requests = 0;
        self.avoid(error, None);
    }

    fn avoid(&mut self, error: TargetError, until: Option<Instant>) {
        if self.availability != Availability::Down {
            self.availability = Availability::Avoided;
            self.error = Some(error);
            self.avoided_until = until;
        }
    }

    fn set_up(&mut self) {
        self.availability = Availability::Up;
        self.error = None;
        self.avoided_until = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events are letters: a check that passed, failed or was denied; a request that was answered or lost; a refused
    /// connection; a wait. The result is the first letter of the availability after each.
    #[test]
    fn checks_take_a_server_out_and_requests_only_lower_its_rank() {
        let check = |events: &str, expected: &str| {
            let (mut health, mut now) = (ServerHealth::default(), Instant::now());
            let states = events.chars().map(|event| {
                let error = TargetError::new(if event == 'd' { Code::E0525 } else { Code::E0521 }, "failed");
                match event {
                    'p' => health.check_passed(now),
                    'f' | 'd' => health.check_failed(error, 3),
                    'a' => health.request_answered(),
                    'l' => health.request_failed(error, now),
                    'r' => health.connect_failed(error),
                    _ => now += AVOID_FOR,
                }
                assert_eq!(health.error.is_none(), health.availability == Availability::Up);
                format!("{:?}", health.availability).remove(0)
            });
            assert_eq!(states.collect::<String>(), expected, "{events}");
        };
        check("fpffpfffap", "DUUUUUUDDU");
        check("pd", "UD");
        check("prrrrpra", "UAAAAUAU");
        check("pllallall", "UUUUUUUUU");
        check("plllpwpla", "UUUAAAUAU");
        check("plllrp", "UUUAAU");
        check("plllfffp", "UUUAAADU");
    }
}
