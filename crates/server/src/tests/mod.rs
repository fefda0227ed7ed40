//! Integration tests: a control plane in a temporary directory, with a fake worker.

mod bad_input;
mod divergence;
mod endpoints;
mod findings;
pub(crate) mod fixture;
mod history;
mod idempotency;
mod listeners;
mod members;
mod old_workers;
mod permissions;
mod restart;
mod rollout;
mod unreachable;
mod watch;
