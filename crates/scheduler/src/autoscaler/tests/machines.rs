//! Simulates the templates of `shoal new` on machines of different sizes. `shoal init` writes the same `reuse` settings.
//!
//! Each client sends its next request when it has a response. Instances take a second to start, and load is averaged over a second.

use model::scale::AutoScale;

use super::*;

const GO: &str = include_str!("../../../../cli/templates/go/app.yaml");
const JAVASCRIPT: &str = include_str!("../../../../cli/templates/javascript/app.yaml");
const PYTHON: &str = include_str!("../../../../cli/templates/python/app.yaml");
const RUST: &str = include_str!("../../../../cli/templates/rust/app.yaml");

const MAX_IN_FLIGHT: u32 = 100;
const REQUEST_SECONDS: f64 = 0.02;

/// Reports come four times a second. The clients stay for five minutes.
const BUSY_TICKS: usize = 1_200;

#[derive(Debug, Clone, Copy)]
struct Scenario {
    manifest: &'static str,
    cores: u32,
    clients: u32,
    /// The share of its time for which a request computes.
    computing: f64,
}

const BUSY: Scenario = Scenario { manifest: GO, cores: 64, clients: 50, computing: 1.0 };

impl Scenario {
    fn field(&self, name: &str) -> Option<u32> {
        self.manifest.split_once(&format!("{name}: "))?.1.split([',', '}']).next()?.parse().ok()
    }

    fn sandboxes(&self) -> u32 {
        self.field("sandboxes").unwrap_or(MAX_IN_FLIGHT)
    }

    fn capacity(&self) -> u32 {
        self.sandboxes() * self.field("maxConcurrent").unwrap_or(1)
    }

    fn in_flight(&self, instances: u32) -> f64 {
        self.clients.min(instances * self.capacity()).into()
    }

    fn used_cores(&self, instances: u32) -> f64 {
        (self.in_flight(instances) * self.computing).min(self.cores.min(instances * self.sandboxes()).into())
    }

    /// The report after four ticks with these numbers of ready instances.
    fn report(&self, ready: &[u32]) -> LoadTotals {
        let mean = |figure: fn(&Self, u32) -> f64| ready.iter().map(|count| figure(self, *count)).sum::<f64>() / 4.0;
        let cpu = mean(Self::used_cores);
        let pressure = Some(cpu / f64::from(self.cores)).filter(|share| *share >= 0.1).unwrap_or(0.0);
        LoadTotals {
            finished: cpu / self.computing / REQUEST_SECONDS,
            cpu,
            pressure,
            capacity: Some(self.capacity()).filter(|capacity| *capacity < MAX_IN_FLIGHT),
            instance_cores: Some(self.sandboxes()).filter(|cores| *cores < self.cores),
            is_cpu_bound: fills_cpus(pressure, cpu, cpu),
            ..load(mean(Self::in_flight), f64::from(self.clients) - self.in_flight(ready[3]))
        }
    }

    /// The instances after 30 seconds. Checks that they do not flap, and that they stop after the clients have left.
    fn instances(&self) -> u32 {
        let AutoScale { min, max, concurrency, down_after } = AutoScale::default();
        let scale = AutoscalerConfig { min, max, slots: concurrency.of(MAX_IN_FLIGHT), down_millis: down_after.0, booked_cpu_millis: 0 };
        let (mut history, mut sizes) = (LoadHistory::default(), vec![1; 8]);
        for tick in 8..BUSY_TICKS + 300 {
            let load = if tick < BUSY_TICKS { self.report(&sizes[tick - 8..tick - 4]) } else { LoadTotals::default() };
            let resize = recommend_size(&scale, sizes[tick - 1], 1, &load, &mut history, Timestamp(250 * tick as u64));
            sizes.push(resize.map_or(sizes[tick - 1], |resize| resize.instances));
        }
        assert!(sizes[120..BUSY_TICKS].iter().all(|size| *size == sizes[120]), "{self:?}: {sizes:?}");
        assert_eq!(sizes.last(), Some(&0), "{self:?}");
        sizes[120]
    }
}

#[test]
fn every_template_grows_into_the_cores_of_its_machine() {
    for manifest in [GO, JAVASCRIPT, PYTHON, RUST] {
        for cores in [2, 16, 64] {
            let scenario = Scenario { manifest, cores, ..BUSY };
            let instances = scenario.instances();
            assert_eq!(scenario.used_cores(instances), f64::from(cores.min(scenario.clients)), "{instances} in {scenario:?}");
        }
    }
}

#[test]
fn growth_ends_when_the_machine_is_full_or_every_request_has_a_core() {
    for (cores, expected) in [(2, 1..=1), (16, 8..=11), (64, 25..=36)] {
        let instances = Scenario { cores, ..BUSY }.instances();
        assert!(expected.contains(&instances), "{instances} instances on {cores} cores");
    }
}

#[test]
fn adds_no_instance_that_would_not_help() {
    assert_eq!(Scenario { computing: 0.02, ..BUSY }.instances(), 1, "requests mostly wait");
    assert_eq!(Scenario { manifest: RUST, ..BUSY }.instances(), 1, "fresh sandboxes use all cores");
    assert_eq!(Scenario { manifest: "{sandboxes: 1, maxConcurrent: 100}", clients: 1, ..BUSY }.instances(), 1, "a single client");
}
