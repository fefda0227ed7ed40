//! A drone's report, and the record that the store keeps for each drone.

use serde::{Deserialize, Serialize};

use crate::is_id;

/// Characters of a name: one line of the page.
const NAME_CHARS_MAX: usize = 48;

/// The largest whole number that JavaScript holds exactly.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// The body of `POST /v1/positions`, and the message in the queue.
#[derive(Clone, Serialize, Deserialize)]
pub struct Report {
    pub id: String,
    /// Counts from 1. A drone sends the next number only after the previous one was accepted, so a gap is a report that has not arrived.
    pub seq: u64,
    /// Milliseconds since 1970 on the drone's clock.
    pub time: u64,
    /// Seconds since takeoff. Simulated drones fly in time lapse.
    pub uptime: f64,
    pub lat: f64,
    pub lon: f64,
    /// Percent.
    pub battery: u8,
    /// Free text, never markup.
    #[serde(default)]
    pub name: String,
}

impl Report {
    pub fn parse(body: &[u8]) -> Result<Self, String> {
        let report: Self = serde_json::from_slice(body).map_err(|error| format!("the body is not a report: {error}"))?;
        let rules = [
            (is_id(&report.id), "`id` has 1 to 64 letters, digits, `-` and `_`"),
            ((1..=NUMBER_MAX).contains(&report.seq), "`seq` counts from 1"),
            (report.time <= NUMBER_MAX, "`time` is in milliseconds since 1970"),
            (report.lat.abs() <= 90.0, "`lat` is between -90 and 90"),
            (report.lon.abs() <= 180.0, "`lon` is between -180 and 180"),
            (report.battery <= 100, "`battery` is between 0 and 100"),
            (report.name.chars().count() <= NAME_CHARS_MAX, "`name` has at most 48 characters"),
        ];
        match rules.iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err((*rule).to_owned()),
            None => Ok(report),
        }
    }
}

/// The value of `latest/ID`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drone {
    /// The report with the highest `seq`.
    pub report: Report,
    /// km/h since the report before.
    pub speed: u32,
    /// When the newest report was processed, on the cluster's clock.
    pub seen_at: u64,
    /// Number of distinct reports that have arrived.
    pub received: u64,
    /// The numbers below `report.seq` that have not arrived, in ascending order.
    pub gaps: Vec<Gap>,
}

/// The reports `first..=last` are missing.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    pub first: u64,
    pub last: u64,
    pub noticed_at: u64,
}

impl Gap {
    pub fn reports(&self) -> u64 {
        self.last - self.first + 1
    }
}
