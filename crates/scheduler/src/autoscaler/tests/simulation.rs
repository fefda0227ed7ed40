//! Simulates requests to one component in virtual time: a queue, instances with a start time, and load reports.
//!
//! Requests arrive independently and take an exponentially distributed time, so it does not matter which one ends next.

use std::collections::VecDeque;

use model::id::Timestamp;

use crate::autoscaler::{AutoscalerConfig, LoadHistory, LoadTotals, recommend_size};

const START_SECONDS: f64 = 0.3;
const REPORT_SECONDS: f64 = 0.25;
const LATE_SECONDS: f64 = 0.1;

pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Above 0 and at most 1 (xorshift64*).
    pub fn next(&mut self) -> f64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        ((self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) + 1) as f64 / (1u64 << 53) as f64
    }

    pub fn normal(&mut self) -> f64 {
        (-2.0 * self.next().ln()).sqrt() * (std::f64::consts::TAU * self.next()).cos()
    }
}

#[derive(Clone, Copy)]
pub struct Service {
    /// Average duration.
    pub seconds: f64,
    /// Concurrent requests per instance.
    pub at_once: u32,
}

impl Default for Service {
    fn default() -> Self {
        Self { seconds: 0.1, at_once: 4 }
    }
}

pub struct SimulatedTraffic {
    scale: AutoscalerConfig,
    service: Service,
    history: LoadHistory,
    time: f64,
    ready: u32,
    /// When further instances will be ready.
    starting: VecDeque<f64>,
    in_flight: u32,
    /// Arrival times of the waiting requests.
    queue: VecDeque<f64>,
    /// Time, request-seconds and finished requests at the last reports.
    samples: VecDeque<(f64, f64, u64)>,
    request_seconds: f64,
    provided_seconds: f64,
    finished: u64,
    requests: u64,
    late: u64,
    /// Every change, as second and size.
    pub sizes: Vec<(u32, u32)>,
}

impl SimulatedTraffic {
    pub fn late_percent(&self) -> f64 {
        100.0 * self.late as f64 / self.requests as f64
    }

    /// Unused capacity, relative to the used one.
    pub fn spare_percent(&self) -> f64 {
        100.0 * (self.provided_seconds / self.request_seconds - 1.0)
    }

    /// Changes between growing and shrinking.
    pub fn reversals(&self) -> usize {
        let grew: Vec<bool> = self.sizes.windows(2).map(|pair| pair[1].1 > pair[0].1).collect();
        grew.windows(2).filter(|pair| pair[0] != pair[1]).count()
    }

    fn size(&self) -> u32 {
        self.ready + self.starting.len() as u32
    }

    fn advance(&mut self, to: f64) {
        self.request_seconds += f64::from(self.in_flight) * (to - self.time);
        self.provided_seconds += f64::from(self.size() * self.service.at_once) * (to - self.time);
        self.time = to;
    }

    /// A removed instance finishes its requests and gets no new ones.
    fn dispatch(&mut self) {
        while self.in_flight < self.ready * self.service.at_once
            && let Some(came) = self.queue.pop_front()
        {
            self.late += u64::from(self.time - came > LATE_SECONDS);
            self.in_flight += 1;
        }
    }

    /// Requests in flight and finished per second over the last `seconds`.
    fn average(&self, seconds: f64) -> (f64, f64) {
        let start = (0.0, 0.0, 0);
        let since = self.samples.iter().rev().find(|sample| sample.0 <= self.time - seconds).unwrap_or(&start);
        let span = self.time - since.0;
        ((self.request_seconds - since.1) / span, (self.finished - since.2) as f64 / span)
    }

    fn report(&mut self) {
        let (in_flight_1s, finished) = self.average(1.0);
        let (in_flight_10s, _) = self.average(10.0);
        let load = LoadTotals { in_flight_1s, in_flight_10s, waiting: self.queue.len() as f64, finished, ..LoadTotals::default() };
        let now_size = self.size();
        let now = Timestamp((self.time * 1_000.0) as u64);
        let Some(resize) = recommend_size(&self.scale, now_size, 1_000, &load, &mut self.history, now) else { return };
        assert!(resize.instances >= self.scale.min && resize.instances <= self.scale.max, "{resize:?}");
        for _ in now_size..resize.instances {
            self.starting.push_back(self.time + START_SECONDS);
        }
        self.ready -= now_size.saturating_sub(resize.instances).min(self.ready);
        self.sizes.push((self.time as u32, resize.instances));
    }

    fn request(&mut self) {
        let waited = !self.queue.is_empty();
        self.requests += 1;
        self.queue.push_back(self.time);
        self.dispatch();
        if !waited && !self.queue.is_empty() {
            self.report(); // a worker reports at once when a queue forms
        }
    }
}

/// Sends `rate(second)` requests a second until `end`, starting with one instance.
pub fn run(scale: AutoscalerConfig, service: Service, end: f64, seed: u64, rate: impl Fn(f64) -> f64) -> SimulatedTraffic {
    let mut random = Random::new(seed);
    let highest = (0..end as u32 * 2).map(|half| rate(f64::from(half) / 2.0)).fold(0.0, f64::max) * 1.001;
    let mut traffic = SimulatedTraffic {
        scale,
        service,
        history: LoadHistory::default(),
        time: 0.0,
        ready: 1,
        starting: VecDeque::new(),
        in_flight: 0,
        queue: VecDeque::new(),
        samples: VecDeque::new(),
        request_seconds: 0.0,
        provided_seconds: 0.0,
        finished: 0,
        requests: 0,
        late: 0,
        sizes: Vec::new(),
    };
    let mut next_report = REPORT_SECONDS;
    while traffic.time < end {
        let finishing = f64::from(traffic.in_flight) / service.seconds;
        let event = traffic.time - random.next().ln() / (highest + finishing);
        let started = traffic.starting.front().copied().unwrap_or(f64::INFINITY);
        if next_report < event.min(started) {
            traffic.advance(next_report);
            traffic.report();
            traffic.samples.push_back((traffic.time, traffic.request_seconds, traffic.finished));
            traffic.samples.drain(..traffic.samples.len().saturating_sub(41));
            next_report += REPORT_SECONDS;
        } else if started < event {
            traffic.advance(started);
            traffic.starting.pop_front();
            traffic.ready += 1;
            traffic.dispatch();
        } else {
            traffic.advance(event);
            let which = random.next() * (highest + finishing);
            if which <= finishing {
                traffic.in_flight -= 1;
                traffic.finished += 1;
                traffic.dispatch();
            } else if which - finishing <= rate(traffic.time) {
                traffic.request();
            }
        }
    }
    traffic
}
