//! The load balancer in front of the gateways. Must never hide a failure of a machine that is meant to serve, and never repeat a write that was sent.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::request::Failure;

/// What the operator has told the balancer about a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    In,
    /// It restarts, and gets requests whenever it accepts connections.
    Restarting,
    Out,
}

pub struct Balancer {
    gateways: Vec<String>,
    services: Mutex<Vec<Service>>,
    turn: AtomicUsize,
}

impl Balancer {
    pub fn new(gateways: Vec<String>) -> Self {
        Self { services: Mutex::new(vec![Service::In; gateways.len()]), gateways, turn: AtomicUsize::new(0) }
    }

    pub fn set(&self, machine: usize, service: Service) {
        self.services()[machine] = service;
    }

    pub fn serves(&self, gateway: &str) -> bool {
        self.gateways.iter().position(|known| known == gateway).is_some_and(|machine| self.services()[machine] == Service::In)
    }

    /// Sends a request to the next gateway; returns the gateway that had the last word.
    pub fn send<T>(&self, is_repeatable: bool, send: impl Fn(&str) -> Result<T, Failure>) -> (&str, Result<T, Failure>) {
        let first = self.turn.fetch_add(1, Relaxed);
        for machine in (first..first + self.gateways.len()).map(|turn| turn % self.gateways.len()) {
            if self.services()[machine] == Service::Out {
                continue;
            }
            let gateway = &self.gateways[machine];
            match send(gateway) {
                Err(Failure::Unreachable) if !self.serves(gateway) => {}
                Err(Failure::Broken(_)) if is_repeatable && !self.serves(gateway) => {}
                result => return (gateway, result),
            }
        }
        (&self.gateways[0], Err(Failure::Unreachable))
    }

    fn services(&self) -> MutexGuard<'_, Vec<Service>> {
        self.services.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_over_only_machines_that_are_meant_to_be_away() {
        let broken = || Failure::Broken("reset".to_owned());
        for (service, failure, is_repeatable, answered_by) in [
            (Service::In, Failure::Unreachable, true, "a"),
            (Service::In, broken(), true, "a"),
            (Service::Restarting, Failure::Unreachable, false, "b"),
            (Service::Restarting, broken(), true, "b"),
            (Service::Restarting, broken(), false, "a"),
            (Service::Restarting, Failure::Status(503, None), true, "a"),
            (Service::Out, Failure::Status(503, None), false, "b"),
        ] {
            let balancer = Balancer::new(vec!["a".to_owned(), "b".to_owned()]);
            balancer.set(0, service);
            let (gateway, result) = balancer.send(is_repeatable, |gateway| if gateway == "a" { Err(failure.clone()) } else { Ok(()) });
            assert_eq!((gateway, result.is_ok()), (answered_by, answered_by == "b"), "{service:?}, {failure}, {is_repeatable}");
        }
    }
}
