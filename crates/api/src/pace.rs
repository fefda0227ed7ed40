//! How often a worker speaks to its server. Thousands of workers must speak less often than a few, and are missed later.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Workers up to which a cluster keeps the normal pace: each of three servers then takes 340 heartbeats a second, a tenth of a processor.
pub const NORMAL_PACE_WORKERS_MAX: usize = 256;

/// Silence after which a worker pings its server: longer than the pause between slow heartbeats, whose answers show the same.
pub const SERVER_PING_AFTER: Duration = Duration::from_secs(4);

/// Streams up to which the pause after a broadcast is fixed: writing to all of them takes a few milliseconds.
const FIXED_PAUSE_STREAMS_MAX: usize = 64;

/// A server offers a pace with its answer to a report. The worker names the one that it keeps in each message, and is judged by that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pace {
    /// For a large cluster.
    Slow,
    /// For a small cluster, and for a worker that names no pace.
    #[default]
    #[serde(other)]
    Normal,
}

impl Pace {
    /// The pace for a cluster with `workers`.
    pub fn of(workers: usize) -> Self {
        if workers > NORMAL_PACE_WORKERS_MAX { Self::Slow } else { Self::Normal }
    }

    /// Whether it can be left out of a message.
    pub fn is_normal(&self) -> bool {
        *self == Self::Normal
    }

    /// Between two load reports, which are the heartbeat.
    pub const fn heartbeat_every(self) -> Duration {
        self.millis(250, 3_000)
    }

    /// A heartbeat that is not accepted by then goes to another server too. At the normal pace that leaves time for a handshake and a third
    /// server before the node is quiet. Thousands of workers must not answer a busy moment of their server with a handshake each.
    pub const fn heartbeat_late_after(self) -> Duration {
        self.millis(300, 2_000)
    }

    /// A worker leaves a server that has accepted no heartbeat for this long: longer than a stall of a busy machine.
    pub const fn server_silence_max(self) -> Duration {
        self.millis(2_000, 6_000)
    }

    /// Between two reports without a change.
    pub const fn report_every(self) -> Duration {
        self.millis(3_000, 20_000)
    }

    /// How long a worker may keep changes of other nodes' apps from its disk: each write is flushed.
    pub const fn save_delay(self) -> Duration {
        self.millis(0, 5_000)
    }

    /// From a change to its report. An instance passes several phases meanwhile.
    pub const fn report_delay(self) -> Duration {
        self.millis(0, 25)
    }

    /// The same at most while instances start, most of which are ready by then.
    pub const fn report_delay_while_starting(self) -> Duration {
        self.millis(0, 250)
    }

    /// The next heartbeat is most of a second late: instances of the node are replaced elsewhere.
    pub const fn quiet_after(self) -> Duration {
        self.millis(1_000, 4_000)
    }

    /// The same for a worker whose server was lost or has stalled: it must notice that, and connect to another one with all others.
    pub const fn quiet_after_lost_server(self) -> Duration {
        self.millis(5_000, 20_000)
    }

    /// Three reports are missing.
    pub const fn silent_after(self) -> Duration {
        self.millis(10_000, 65_000)
    }

    const fn millis(self, normal: u64, slow: u64) -> Duration {
        Duration::from_millis(match self {
            Self::Normal => normal,
            Self::Slow => slow,
        })
    }
}

/// The least time between two changes that a server sends to all of its `streams`. Those in between are sent together.
pub fn broadcast_window(streams: usize) -> Duration {
    (Duration::from_micros(150) * u32::try_from(streams.min(100_000)).unwrap_or(u32::MAX)).min(Duration::from_millis(250))
}

/// The longest such time, for a server that is slow to write to all of them.
pub fn broadcast_pause_max(streams: usize) -> Duration {
    broadcast_window(streams) * if streams > FIXED_PAUSE_STREAMS_MAX { 8 } else { 1 }
}
