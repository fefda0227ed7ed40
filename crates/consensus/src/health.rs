//! Health of the log and its publication. `Failed` is final.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use antidote::Mutex;
use tokio::sync::watch;

use crate::log_guard::LogFault;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Working,
    /// Entries are rejected: the disk is full, read-only or stalled. The next one is tried.
    Refusing {
        message: String,
    },
    /// The log is closed for good. The process should report it and exit.
    Failed {
        message: String,
    },
    Stopped,
}

/// Publishes the health. Clones publish to the same channel.
#[derive(Clone)]
pub(crate) struct HealthStatus {
    health: Arc<watch::Sender<Health>>,
    snapshot_error: Arc<Mutex<Option<String>>>,
    fault: Arc<OnceLock<LogFault>>,
}

impl HealthStatus {
    pub(crate) fn new() -> Self {
        Self { health: Arc::new(watch::Sender::new(Health::Working)), snapshot_error: Arc::default(), fault: Arc::default() }
    }

    /// Without a successful snapshot the log only grows.
    pub(crate) fn set_snapshot_error(&self, error: Option<String>) {
        *self.snapshot_error.lock() = error;
    }

    pub(crate) fn snapshot_error(&self) -> Option<String> {
        self.snapshot_error.lock().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }

    pub(crate) fn get(&self) -> Health {
        self.health.borrow().clone()
    }

    /// Final; the first reason stays.
    pub(crate) fn fail(&self, message: String) {
        self.health.send_if_modified(|health| {
            let ended = matches!(health, Health::Failed { .. } | Health::Stopped);
            if !ended {
                tracing::error!(reason = message, "consensus failed");
                *health = Health::Failed { message };
            }
            !ended
        });
    }

    /// Fails the member with a fault that no restart repairs. Returns the error for the message that revealed the fault.
    pub(crate) fn bar(&self, fault: LogFault) -> io::Error {
        let message = format!("the log {}", self.fault.get_or_init(|| fault));
        self.fail(message.clone());
        io::Error::other(message)
    }

    pub(crate) fn fault(&self) -> Option<LogFault> {
        self.fault.get().copied()
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(*self.health.borrow(), Health::Failed { .. } | Health::Stopped)
    }

    /// Temporary; `Ok` resets it.
    pub(crate) fn report_space(&self, space: &io::Result<()>) {
        let now = match space {
            Ok(()) => Health::Working,
            Err(error) => Health::Refusing { message: error.to_string() },
        };
        self.health.send_if_modified(|health| {
            let changes = matches!(health, Health::Working | Health::Refusing { .. }) && *health != now;
            if changes {
                *health = now;
            }
            changes
        });
    }

    /// No effect after a failure.
    pub(crate) fn stop(&self) {
        self.health.send_if_modified(|health| {
            let stops = matches!(health, Health::Working | Health::Refusing { .. });
            if stops {
                *health = Health::Stopped;
            }
            stops
        });
    }

    /// An error after a failure.
    pub(crate) fn check(&self) -> io::Result<()> {
        match &*self.health.borrow() {
            Health::Failed { message } => Err(io::Error::other(message.clone())),
            Health::Working | Health::Refusing { .. } | Health::Stopped => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_is_final() {
        let status = HealthStatus::new();
        let full = || Err(io::Error::from(io::ErrorKind::StorageFull));
        status.report_space(&full());
        assert_eq!(status.get(), Health::Refusing { message: "no storage space".to_owned() });
        status.report_space(&Ok(()));
        assert_eq!(status.get(), Health::Working);
        status.fail("first".to_owned());
        status.fail("second".to_owned());
        status.report_space(&full());
        status.stop();
        assert_eq!(status.get(), Health::Failed { message: "first".to_owned() });
        assert!(status.check().is_err());
    }

    #[test]
    fn reports_snapshot_error_until_one_succeeds() {
        let status = HealthStatus::new();
        assert_eq!(status.snapshot_error(), None);
        status.clone().set_snapshot_error(Some("no storage space".to_owned()));
        assert_eq!((status.snapshot_error().as_deref(), status.get()), (Some("no storage space"), Health::Working));
        status.set_snapshot_error(None);
        assert_eq!(status.snapshot_error(), None);
    }
}
