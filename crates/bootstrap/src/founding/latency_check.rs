//! Measures whether disk and network are fast enough for the timeouts of consensus. Used by `shoal doctor` and at
//! start; never stops a slow server.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, time::timeout};

/// Enough for a p99, and done within a second on a suitable disk.
const WRITES: usize = 200;

/// Ends the measurement on a very slow disk.
const WRITES_TIME_MAX: Duration = Duration::from_secs(5);

/// The typical size of a log entry.
const WRITE_BYTES: usize = 512;

/// The minimum counts: everything except the network only adds time.
const ROUND_TRIPS: usize = 3;

const CONNECT_MAX: Duration = Duration::from_secs(3);

/// Consensus timeouts: how fast a lost leader is replaced, and how long disk and network may stall before an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Profile {
    /// One network, local disks: heartbeat 100 ms, election timeout 250 to 400 ms.
    #[default]
    Lan,
    /// Several data centers in a region, or network disks: 150 ms, 500 to 900 ms.
    Cloud,
    /// Larger distances: 500 ms, 1.5 to 3 s.
    Wan,
}

impl From<Profile> for consensus::Profile {
    fn from(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self::Lan,
            Profile::Cloud => Self::Cloud,
            Profile::Wan => Self::Wan,
        }
    }
}

/// Latency of writes with fsync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskLatency {
    pub count: usize,
    pub p50: Duration,
    pub p99: Duration,
}

impl Profile {
    /// The budget for one round trip and one write: a tenth of the shortest election timeout.
    pub fn budget(self) -> Duration {
        match self {
            Self::Lan => Duration::from_millis(25),
            Self::Cloud => Duration::from_millis(50),
            Self::Wan => Duration::from_millis(150),
        }
    }

    /// The value of `--profile`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Cloud => "cloud",
            Self::Wan => "wan",
        }
    }

    /// The command line flag, with a leading space; empty for the default.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Lan => "",
            Self::Cloud => " --profile cloud",
            Self::Wan => " --profile wan",
        }
    }

    pub fn next_slower(self) -> Option<Self> {
        match self {
            Self::Lan => Some(Self::Cloud),
            Self::Cloud => Some(Self::Wan),
            Self::Wan => None,
        }
    }
}

/// Measures small writes with fsync in `directory`. Blocks for up to five seconds.
///
/// # Errors
/// The directory cannot be written.
pub fn measure_disk_writes(directory: &Path) -> io::Result<DiskLatency> {
    let path = directory.join(format!(".shoal-doctor-{}", std::process::id()));
    let mut file = fs::OpenOptions::new().write(true).create_new(true).open(&path)?;
    // Unlinked at once, so that no file remains after a crash.
    fs::remove_file(&path)?;
    let started = Instant::now();
    let mut times = Vec::with_capacity(WRITES);
    while times.len() < WRITES && started.elapsed() < WRITES_TIME_MAX {
        let before = Instant::now();
        file.write_all(&[0x5a; WRITE_BYTES])?;
        file.sync_data()?;
        times.push(before.elapsed());
    }
    Ok(summary(times))
}

/// `times` is not empty.
fn summary(mut times: Vec<Duration>) -> DiskLatency {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)];
    DiskLatency { count: times.len(), p50: at(50), p99: at(99) }
}

/// The time to connect to `address` (`HOST:PORT`), which takes one round trip.
///
/// # Errors
/// The connection fails or times out.
pub async fn measure_round_trip(address: &str) -> io::Result<Duration> {
    // The lookup and unreachable addresses of the name are not part of a round trip.
    let address = transport::connect_tcp(address, CONNECT_MAX).await?.peer_addr()?;
    let mut best = Duration::MAX;
    for _ in 0..ROUND_TRIPS {
        let before = Instant::now();
        timeout(CONNECT_MAX, TcpStream::connect(address)).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        best = best.min(before.elapsed());
    }
    Ok(best)
}

pub fn format_millis(time: Duration) -> String {
    let millis = time.as_secs_f64() * 1e3;
    if millis < 10.0 { format!("{millis:.2} ms") } else { format!("{millis:.0} ms") }
}

/// Why `profile` is too short for this latency: `fsync` is the p99, `farthest` the slowest member. `None` if it fits.
pub fn profile_problem(profile: Profile, fsync: Duration, farthest: Option<&(String, Duration)>) -> Option<String> {
    let budget = profile.budget();
    let distance = farthest.map_or(Duration::ZERO, |(_, distance)| *distance);
    if fsync + distance <= budget {
        return None;
    }
    let distance =
        farthest.map_or_else(String::new, |(name, distance)| format!(" and a round trip to {name} {}", format_millis(*distance)));
    let larger = profile.next_slower().map(|larger| format!("; start every server with   --profile {}", larger.name())).unwrap_or_default();
    let fsync = format_millis(fsync);
    let room = format_millis(budget);
    Some(format!("a write to the disk takes {fsync} (p99){distance}, and the profile {} allows {room} in total{larger}", profile.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_percentiles() {
        let times = (1..=200).rev().map(Duration::from_millis).collect();
        let found = summary(times);
        assert_eq!((found.count, found.p50.as_millis(), found.p99.as_millis()), (200, 101, 199));
        assert_eq!(summary(vec![Duration::from_millis(3)]).p99.as_millis(), 3);
    }

    #[test]
    fn disk_measurement_leaves_no_files() {
        let directory = tempfile::tempdir().expect("a directory");
        assert!(measure_disk_writes(directory.path()).is_ok_and(|writes| writes.count > 0));
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 0);
    }

    #[tokio::test]
    async fn measures_round_trip_or_fails() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        assert!(measure_round_trip(&address).await.is_ok());
        drop(listener);
        assert_eq!(measure_round_trip(&address).await.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionRefused));
    }

    #[test]
    fn suggests_slower_profile_when_budget_is_exceeded() {
        let short = Duration::from_millis(2);
        let long = Duration::from_millis(24);
        let distance = ("node-b".to_owned(), Duration::from_millis(9));
        assert_eq!(profile_problem(Profile::Lan, long, None), None);
        assert_eq!(profile_problem(Profile::Lan, short, Some(&distance)), None);
        let problem = profile_problem(Profile::Lan, long, Some(&distance)).expect("33 ms are too much");
        let expected = "a write to the disk takes 24 ms (p99) and a round trip to node-b 9.00 ms, and the profile lan allows 25 ms in total; start every \
                        server with   --profile cloud";
        assert_eq!(problem, expected);
        assert_eq!(profile_problem(Profile::Cloud, long, Some(&distance)), None);
        assert!(profile_problem(Profile::Wan, Duration::from_secs(1), None).is_some_and(|problem| problem.ends_with("150 ms in total")));
    }
}
