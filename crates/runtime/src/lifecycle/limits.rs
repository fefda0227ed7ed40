//! The limits of start checks and of `reuse.keepRunning`, each with its reason.

use std::time::Duration;

/// The last lines of a program usually contain its error. The log has the rest.
pub(super) const ERROR_LINES_MAX: usize = 3;

/// A start rarely uses more than a few servers, and the guest chooses their names.
pub(super) const DESTINATIONS_MAX: usize = 64;

/// Bounds how long a crashed program stays down. Far below the 25 s after which a guest suspends its timers.
pub(super) const WAKE_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Bounds the work of the host for a guest that always asks to be woken at once.
pub(super) const WAKE_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The delay after a failed start doubles up to this limit. A request still starts the program at once.
pub(super) const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// How often a busy sandbox is checked again.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a sandbox outside the serving revision lasts after a request. Work after a response can finish, and previews share one start.
pub(super) const STANDBY_GRACE: Duration = Duration::from_secs(1);

/// How long a checked sandbox waits for its revision to serve. The switch usually follows at once, so startup work is not interrupted.
pub(super) const SWITCH_GRACE: Duration = Duration::from_secs(5);

/// Longer than the default watch of a release with its extension.
pub(super) const CRASHES_KEPT_FOR: Duration = Duration::from_secs(300);

/// Far more than a release needs for its verdict. Each request may cause a crash.
pub(super) const CRASHES_KEPT_MAX: usize = 100;
