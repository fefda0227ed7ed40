//! What the cache holds, and the frame that it makes of it. No I/O.

use std::collections::{BTreeMap, VecDeque};

use drones_shared::{drone::Drone, store::Page};
use serde_json::{Value, json};

/// A drone without a report for this time has landed.
const SILENCE_MS: u64 = 15_000;

/// A missing report is lost when the queue has had time for all its retries.
const RETRIES_MS: u64 = 120_000;

/// Allowance for the clocks of different machines.
const CLOCK_SKEW_MS: u64 = 2_000;

/// Reports a second are the average of this time.
const RATE_WINDOW_MS: u64 = 3_000;

/// Positions that were read longer ago are marked as stale.
const STALE_MS: u64 = 3_000;

/// Alerts of one frame: as many as the page shows.
const ALERTS_MAX: usize = 5;

#[derive(Default)]
pub struct Snapshot {
    pub positions: Positions,
    pub dead_letters: Option<u64>,
    pub components: Value,
    lag: Option<u64>,
    /// Times with the number of messages published until then.
    published: VecDeque<(u64, u64)>,
    /// Start and end of the last request that found the topic empty.
    drained: (u64, u64),
    /// The positions have every report that was accepted before this time and will ever arrive.
    settled_at: u64,
}

/// A copy of the bucket, with the version of each value. The bucket's `maxBytes` bounds it.
#[derive(Default)]
pub struct Positions {
    pub revision: Option<u64>,
    /// The copy has all writes before this time.
    current_at: u64,
    drones: BTreeMap<String, (u64, Drone)>,
    alerts: BTreeMap<String, (u64, Value)>,
}

impl Positions {
    pub fn apply(&mut self, page: Page, current_at: Option<u64>) {
        for item in page.items {
            let value = item.value.as_deref().unwrap_or_default();
            if item.key.starts_with("latest/") {
                update(&mut self.drones, item.key, item.version, serde_json::from_str(value).ok());
            } else if item.key.starts_with("alert/") {
                update(&mut self.alerts, item.key, item.version, serde_json::from_str(value).ok());
            }
        }
        self.revision = Some(page.revision);
        self.current_at = current_at.unwrap_or(self.current_at);
    }
}

fn update<T>(map: &mut BTreeMap<String, (u64, T)>, key: String, version: u64, value: Option<T>) {
    match value {
        Some(value) => map.insert(key, (version, value)),
        None => map.remove(&key),
    };
}

impl Snapshot {
    /// Takes the queue's answer, which was asked for at `asked_at` and arrived `at`.
    pub fn record_topic(&mut self, topic: &Value, asked_at: u64, at: u64) {
        self.lag = topic["lag"].as_u64();
        if self.drained.1 < self.positions.current_at {
            self.settled_at = self.drained.0;
        }
        // The lag omits reports that wait for a retry.
        if topic["messages"] == 0 {
            self.drained = (asked_at, at);
        }
        self.published.retain(|(time, _)| time + RATE_WINDOW_MS >= at);
        self.published.extend(topic["published"].as_u64().map(|total| (at, total)));
    }

    /// The changes after `since` with the current statistics, and the revision that they lead to.
    pub fn frame(&self, since: u64, now: u64) -> (u64, Value) {
        let flying = self.positions.drones.values().filter(|(_, drone)| drone.seen_at + SILENCE_MS > now);
        let drones: Vec<Value> = flying.filter(|(version, _)| *version > since).map(|(_, drone)| row(drone)).collect();
        let mut alerts: Vec<_> = self.positions.alerts.values().filter(|(version, _)| *version > since).collect();
        alerts.sort_by_key(|(version, _)| *version);
        let alerts: Vec<&Value> = alerts[alerts.len().saturating_sub(ALERTS_MAX)..].iter().map(|(_, alert)| alert).collect();
        let (late, lost) = self.missing();
        let statistics = json!({
            "rate": self.rate(), "lag": self.lag, "late": late, "lost": lost, "dead": self.dead_letters, "components": self.components,
            "published": self.published.back().map(|(_, total)| total),
        });
        let is_stale = self.positions.current_at + STALE_MS < now;
        let frame = json!({"now": now, "stale": is_stale, "drones": drones, "alerts": alerts, "statistics": statistics});
        (self.positions.revision.unwrap_or(0).max(since), frame)
    }

    fn rate(&self) -> Option<u64> {
        let (first, last) = self.published.front().zip(self.published.back())?;
        (last.1.saturating_sub(first.1) * 1_000).checked_div(last.0.saturating_sub(first.0))
    }

    /// Numbers of missing reports that can still arrive, and of those that cannot: the queue was empty, or gave up, after the gap was noticed.
    fn missing(&self) -> (u64, u64) {
        let deadline = self.settled_at.saturating_sub(CLOCK_SKEW_MS).max(self.positions.current_at.saturating_sub(RETRIES_MS));
        self.positions.drones.values().fold((0, 0), |(late, lost): (u64, u64), (_, drone)| {
            let pending: u64 = drone.gaps.iter().filter(|gap| gap.noticed_at >= deadline).map(|gap| gap.reports()).sum();
            (late.saturating_add(pending), lost.saturating_add(drone.report.seq.saturating_sub(drone.received + pending)))
        })
    }
}

fn row(drone: &Drone) -> Value {
    let report = &drone.report;
    json!({
        "id": report.id, "name": report.name, "seq": report.seq, "time": report.time, "lat": report.lat, "lon": report.lon,
        "battery": report.battery, "speed": drone.speed, "seenAt": drone.seen_at,
    })
}
