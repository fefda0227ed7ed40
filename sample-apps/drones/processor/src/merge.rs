//! What a report changes, as pure functions.

use drones_shared::drone::{Drone, Gap, Report};

/// Gaps of one record. Beyond them the oldest is forgotten, and its reports count as lost.
const GAPS_MAX: usize = 256;

const LOW_BATTERY_PERCENT: u8 = 20;

/// The geofence is the circle that the page draws.
const FENCE_CENTER: (f64, f64) = (49.0, 10.0);
const FENCE_RADIUS_KM: f64 = 1_600.0;

const EARTH_RADIUS_KM: f64 = 6_371.0;

/// The record with `report` in it; none if it contains the report already. A late report closes its gap and does not move the drone back.
pub fn merge(previous: Option<&Drone>, report: &Report, now_ms: u64) -> Option<Drone> {
    let mut gaps = previous.map(|drone| drone.gaps.clone()).unwrap_or_default();
    let received = previous.map_or(0, |drone| drone.received) + 1;
    if let Some(drone) = previous.filter(|drone| report.seq <= drone.report.seq) {
        let index = gaps.iter().position(|gap| (gap.first..=gap.last).contains(&report.seq))?;
        let rest = [Gap { last: report.seq - 1, ..gaps[index] }, Gap { first: report.seq + 1, ..gaps[index] }];
        gaps.splice(index..=index, rest.into_iter().filter(|gap| gap.first <= gap.last));
        return Some(Drone { report: drone.report.clone(), received, gaps: bounded(gaps), ..*drone });
    }
    let expected = previous.map_or(0, |drone| drone.report.seq) + 1;
    if report.seq > expected {
        gaps.push(Gap { first: expected, last: report.seq - 1, noticed_at: now_ms });
    }
    let speed = previous.map_or(0, |drone| speed(&drone.report, report));
    Some(Drone { report: report.clone(), speed, seen_at: now_ms, received, gaps: bounded(gaps) })
}

/// The conditions that begin with `report`.
pub fn alerts(previous: Option<&Drone>, report: &Report) -> Vec<&'static str> {
    let before = previous.map(|drone| &drone.report);
    if before.is_some_and(|before| before.seq >= report.seq) {
        return Vec::new();
    }
    let mut kinds = conditions(report);
    kinds.retain(|kind| before.is_none_or(|before| !conditions(before).contains(kind)));
    kinds
}

fn conditions(report: &Report) -> Vec<&'static str> {
    let is_outside = distance_km(FENCE_CENTER, (report.lat, report.lon)) > FENCE_RADIUS_KM;
    [(report.battery < LOW_BATTERY_PERCENT).then_some("battery"), is_outside.then_some("fence")].into_iter().flatten().collect()
}

fn bounded(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.split_off(gaps.len().saturating_sub(GAPS_MAX))
}

fn speed(from: &Report, to: &Report) -> u32 {
    let hours = (to.uptime - from.uptime) / 3_600.0;
    if hours > 0.0 { (distance_km((from.lat, from.lon), (to.lat, to.lon)) / hours).round() as u32 } else { 0 }
}

/// The haversine formula, for latitude and longitude in degrees.
fn distance_km(from: (f64, f64), to: (f64, f64)) -> f64 {
    let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
    let sum = haversine(to.0 - from.0) + from.0.to_radians().cos() * to.0.to_radians().cos() * haversine(to.1 - from.1);
    2.0 * EARTH_RADIUS_KM * sum.sqrt().min(1.0).asin()
}
