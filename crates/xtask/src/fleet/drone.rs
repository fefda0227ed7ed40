//! A simulated drone that flies from city to city.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::{Instant, SystemTime},
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// At real speed a dot would take a minute for one pixel.
const TIME_LAPSE: f64 = 600.0;

const KM_PER_DEGREE: f64 = 111.2;

/// Distance on a full battery.
const RANGE_KM: f64 = 4_000.0;

/// A drone with less charge gets a new battery in the next city.
const SWAP_BELOW_PERCENT: f64 = 45.0;

const BIRDS: [&str; 8] = ["Swift", "Heron", "Kestrel", "Tern", "Osprey", "Plover", "Lark", "Petrel"];

/// Latitude and longitude in degrees.
type Position = (f64, f64);

pub struct Drone {
    pub id: String,
    pub index: usize,
    /// The reports `1..=accepted` were answered with 202.
    pub accepted: u64,
    cities: Arc<[Position]>,
    position: Position,
    goal: Position,
    speed_kmh: f64,
    battery: f64,
    uptime_s: f64,
    moved_at: Instant,
}

impl Drone {
    /// A drone somewhere between two cities.
    pub fn new(prefix: &str, index: usize, cities: &Arc<[Position]>) -> Self {
        let goal = any_of(cities);
        Self {
            id: format!("{prefix}{index:04}"),
            index,
            accepted: 0,
            cities: Arc::clone(cities),
            position: between(any_of(cities), goal, fraction()),
            goal,
            speed_kmh: 70.0 + 60.0 * fraction(),
            battery: 30.0 + 70.0 * fraction(),
            uptime_s: 0.0,
            moved_at: Instant::now(),
        }
    }

    /// Flies on, and returns the report with the next number.
    pub fn report(&mut self) -> String {
        let seconds = std::mem::replace(&mut self.moved_at, Instant::now()).elapsed().as_secs_f64() * TIME_LAPSE;
        let step_km = self.speed_kmh * seconds / 3_600.0;
        let east = (self.goal.1 - self.position.1) * self.position.0.to_radians().cos();
        let left_km = KM_PER_DEGREE * east.hypot(self.goal.0 - self.position.0);
        self.uptime_s += seconds;
        self.battery = (self.battery - 100.0 * step_km.min(left_km) / RANGE_KM).max(1.0);
        if step_km < left_km {
            self.position = between(self.position, self.goal, step_km / left_km);
        } else {
            self.position = std::mem::replace(&mut self.goal, any_of(&self.cities));
            if self.battery < SWAP_BELOW_PERCENT {
                self.battery = 100.0;
            }
        }
        let round = |number: f64| (number * 1e4).round() / 1e4;
        let name = format!("{} {}", BIRDS[self.index % BIRDS.len()], self.index / BIRDS.len() + 1);
        let report = json!({
            "id": self.id, "name": name, "seq": self.accepted + 1, "time": now_ms(), "uptime": round(self.uptime_s),
            "lat": round(self.position.0), "lon": round(self.position.1), "battery": self.battery as u8,
        });
        report.to_string()
    }
}

/// The cities of the page.
pub fn cities() -> Result<Arc<[Position]>> {
    let cities: Vec<Value> = serde_json::from_str(include_str!("../../../../sample-apps/drones/web/assets/cities.json"))?;
    cities.iter().map(|city| city["lat"].as_f64().zip(city["lon"].as_f64()).context("a city has no position")).collect()
}

pub fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

pub fn random() -> u64 {
    RandomState::new().hash_one(())
}

/// A random number from 0 to below 1.
pub fn fraction() -> f64 {
    (random() >> 11) as f64 / (1_u64 << 53) as f64
}

fn any_of(cities: &[Position]) -> Position {
    cities[random() as usize % cities.len()]
}

fn between(from: Position, to: Position, share: f64) -> Position {
    (from.0 + (to.0 - from.0) * share, from.1 + (to.1 - from.1) * share)
}
