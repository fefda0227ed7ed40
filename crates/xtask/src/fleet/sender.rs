//! One connection that sends the reports of some drones. A report is repeated with the same `Idempotency-Key` until it is accepted.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};

use super::{
    drone::{self, Drone},
    gateways::Gateways,
    options::Options,
};

/// The queue drops repeats for this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Until any report was accepted, a wrong URL is more likely than an outage.
const FIRST_DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Longest sleep, so that a stop or another load takes effect soon.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// State shared by all senders.
pub struct Control {
    pub is_stopping: AtomicBool,
    pub accepted: AtomicU64,
    pub repeated: AtomicU64,
    /// Requests with status 500: faults of the app. Overload and outages have other ones.
    pub faults: AtomicU64,
    reports_left: AtomicU64,
    active_drones: AtomicUsize,
    interval_us: AtomicU64,
    authorization: String,
}

impl Control {
    pub fn new(options: &Options) -> Self {
        let control = Self {
            is_stopping: AtomicBool::new(false),
            accepted: AtomicU64::new(0),
            repeated: AtomicU64::new(0),
            faults: AtomicU64::new(0),
            reports_left: AtomicU64::new(options.reports.unwrap_or(u64::MAX)),
            active_drones: AtomicUsize::new(0),
            interval_us: AtomicU64::new(0),
            authorization: format!("Bearer {}", options.key),
        };
        control.set_load(options.drones, options.rate);
        control
    }

    pub fn set_load(&self, drones: usize, rate: f64) {
        self.active_drones.store(drones, Relaxed);
        self.interval_us.store((1e6 / rate) as u64, Relaxed);
    }

    fn is_over(&self) -> bool {
        self.is_stopping.load(Relaxed) || self.reports_left.load(Relaxed) == 0
    }
}

/// Sends for `drones` in turn, evenly spread over the interval, and returns them with their counts. An error stops the whole fleet.
pub fn run(mut drones: Vec<Drone>, mut gateways: Gateways, control: &Control) -> Result<Vec<Drone>> {
    let count = drones.len();
    let interval = || Duration::from_micros(control.interval_us.load(Relaxed));
    let step = || interval() / count as u32;
    let mut due = Instant::now() + step().mul_f64(drone::fraction());
    for turn in (0..count).cycle() {
        while !control.is_over() && Instant::now() < due {
            std::thread::sleep(due.saturating_duration_since(Instant::now()).min(SLEEP_MAX));
        }
        if control.is_over() {
            break;
        }
        let drone = &mut drones[turn];
        let take_report = || control.reports_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        if drone.index < control.active_drones.load(Relaxed) && take_report() {
            deliver(drone, &mut gateways, control).inspect_err(|_| control.is_stopping.store(true, Relaxed))?;
        }
        // Whole rounds that an outage took are skipped: a drone reports where it is, not where it was.
        due += step();
        while due + interval() < Instant::now() {
            due += interval();
        }
    }
    Ok(drones)
}

/// A report that is not accepted when the fleet stops is not part of the ledger.
fn deliver(drone: &mut Drone, gateways: &mut Gateways, control: &Control) -> Result<()> {
    let report = drone.report();
    let key = (drone.accepted + 1).to_string();
    let headers = [("Authorization", control.authorization.as_str()), ("Content-Type", "application/json"), ("Idempotency-Key", &key)];
    let start = Instant::now();
    let mut backoff = BACKOFF_MIN;
    while !control.is_stopping.load(Relaxed) {
        let failure = match gateways.send(|connection, host| connection.post(host, "/v1/positions", &headers, &report)) {
            Ok(answer) if answer.status == 202 => {
                drone.accepted += 1;
                control.accepted.fetch_add(1, Relaxed);
                break;
            }
            // 404: a gateway may not have the route yet.
            Ok(answer) if matches!(answer.status, 404 | 408 | 429 | 500..) => {
                control.faults.fetch_add(u64::from(answer.status == 500), Relaxed);
                format!("{}: {}", answer.status, answer.body.trim())
            }
            Ok(answer) => bail!("the API rejected a report with {}: {}", answer.status, answer.body.trim()),
            Err(error) => format!("{error:#}"),
        };
        let timeout = if control.accepted.load(Relaxed) > 0 { DELIVERY_TIMEOUT } else { FIRST_DELIVERY_TIMEOUT };
        if start.elapsed() > timeout {
            bail!("no gateway accepted a report for {timeout:?}; the last attempt: {failure}");
        }
        control.repeated.fetch_add(1, Relaxed);
        std::thread::sleep(backoff.mul_f64(0.5 + drone::fraction()));
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    Ok(())
}
