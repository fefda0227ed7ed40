//! Reads the page's event stream as a browser does, and measures how old positions are when they appear in it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use anyhow::Result;
use serde_json::Value;

use super::{
    drone::now_ms,
    gateways::{Gateways, Target},
};

const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);

/// The figures of the page.
#[derive(Clone, Default)]
pub struct View {
    pub rate: u64,
    pub lag: u64,
    /// The highest number that the page has shown.
    pub lost: u64,
    pub instances: BTreeMap<String, u64>,
    /// For each drone of this fleet, when the position on the page was reported.
    pub reported_at: BTreeMap<String, u64>,
}

#[derive(Default)]
struct Observed {
    view: View,
    /// Number of positions by their age in milliseconds.
    ages: BTreeMap<u64, u64>,
}

/// Its thread ends with the first frame or failure after this is dropped.
pub struct Viewer(Arc<Mutex<Observed>>);

impl Viewer {
    pub fn start(target: &Target, prefix: &str) -> Self {
        let observed = Arc::default();
        let weak = Arc::downgrade(&observed);
        let mut gateways = target.gateways(0);
        let prefix = prefix.to_owned();
        std::thread::spawn(move || {
            while weak.strong_count() > 0 {
                // Streams break when machines fail; the pause shows in the ages.
                let _ = follow(&mut gateways, &prefix, &weak);
                std::thread::sleep(RECONNECT_INTERVAL);
            }
        });
        Self(observed)
    }

    pub fn view(&self) -> View {
        lock(&self.0).view.clone()
    }

    pub fn describe_ages(&self) -> String {
        let ages = &lock(&self.0).ages;
        match percentile(ages, 50).zip(percentile(ages, 99)) {
            Some((median, high)) => {
                format!("p50 {median} ms, p99 {high} ms, of {} positions in the page's stream", ages.values().sum::<u64>())
            }
            None => "unknown: no position appeared in the page's stream".to_owned(),
        }
    }
}

fn follow(gateways: &mut Gateways, prefix: &str, observed: &Weak<Mutex<Observed>>) -> Result<()> {
    let mut stream = gateways.subscribe("/events")?;
    let mut buffer = Vec::new();
    while stream.read_chunk(&mut buffer)? {
        let Some(observed) = observed.upgrade() else { break };
        let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') else { continue };
        let received_at = now_ms();
        for frame in buffer[..end].split(|byte| *byte == b'\n').filter_map(|line| line.strip_prefix(b"data: ")) {
            let frame = serde_json::from_slice(frame)?;
            lock(&observed).record(&frame, prefix, received_at);
        }
        buffer.drain(..=end);
    }
    Ok(())
}

impl Observed {
    fn record(&mut self, frame: &Value, prefix: &str, received_at: u64) {
        for drone in frame["drones"].as_array().into_iter().flatten() {
            let Some((id, time)) = drone["id"].as_str().filter(|id| id.starts_with(prefix)).zip(drone["time"].as_u64()) else { continue };
            // The first frame after a reconnect repeats positions.
            if self.view.reported_at.insert(id.to_owned(), time) != Some(time) {
                *self.ages.entry(received_at.saturating_sub(time)).or_default() += 1;
            }
        }
        let statistics = &frame["statistics"];
        self.view.rate = statistics["rate"].as_u64().unwrap_or(0);
        self.view.lag = statistics["lag"].as_u64().unwrap_or(0);
        self.view.lost = self.view.lost.max(statistics["lost"].as_u64().unwrap_or(0));
        for (name, component) in statistics["components"].as_object().into_iter().flatten() {
            self.view.instances.insert(name.clone(), component["instances"].as_u64().unwrap_or(0));
        }
    }
}

fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock().unwrap_or_else(PoisonError::into_inner)
}

fn percentile(counts: &BTreeMap<u64, u64>, percent: u64) -> Option<u64> {
    let rank = (counts.values().sum::<u64>() * percent).div_ceil(100);
    let mut seen = 0;
    counts.iter().find_map(|(value, count)| {
        seen += count;
        (seen >= rank).then_some(*value)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn measures_each_position_of_this_fleet_once() {
        let mut observed = Observed::default();
        let frame = json!({"drones": [{"id": "a-1", "time": 900}, {"id": "a-2", "time": 500}, {"id": "b-1", "time": 0}]});
        observed.record(&frame, "a-", 1_000);
        observed.record(&frame, "a-", 9_000);
        assert_eq!([50, 99].map(|percent| percentile(&observed.ages, percent)), [Some(100), Some(500)]);
    }
}
