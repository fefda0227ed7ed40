//! Runs the autoscaler on simulated traffic ([`simulation`]) and checks single rules.

mod machines;
mod simulation;

use self::simulation::{Random, Service, SimulatedTraffic};
use super::*;

const SCALE: AutoscalerConfig = AutoscalerConfig { min: 1, max: 1_000, slots: 4, down_millis: 60_000, booked_cpu_millis: 0 };

fn load(in_flight: f64, waiting: f64) -> LoadTotals {
    LoadTotals { in_flight_1s: in_flight, in_flight_10s: in_flight, waiting, finished: in_flight * 10.0, ..LoadTotals::default() }
}

/// Calls [`recommend_size`] four times a second and applies the result. Returns every change as second and size.
fn simulate_sizes(
    scale: &AutoscalerConfig,
    start: u32,
    seconds: u32,
    workers: u32,
    load: impl Fn(u32, u32) -> LoadTotals,
) -> Vec<(u32, u32)> {
    let mut history = LoadHistory::default();
    let mut now_size = start;
    let mut changes = Vec::new();
    for tick in 0..seconds * 4 {
        let load = load(tick, now_size);
        if let Some(resize) = recommend_size(scale, now_size, workers, &load, &mut history, Timestamp(1_000_000 + u64::from(tick) * 250)) {
            now_size = resize.instances;
            changes.push((tick / 4, now_size));
        }
    }
    changes
}

/// Upper limits in percent: requests that wait longer than 100 ms, and unused capacity. They are the values of a
/// prototype with exact load figures, times 1.5 and 1.25.
struct Bounds {
    late: f64,
    spare: f64,
}

fn check(name: &str, bounds: &Bounds, rate: impl Fn(f64) -> f64) {
    let runs: Vec<SimulatedTraffic> = (1..=3).map(|seed| simulation::run(SCALE, Service::default(), 600.0, seed, &rate)).collect();
    let mean = |figure: fn(&SimulatedTraffic) -> f64| runs.iter().map(figure).sum::<f64>() / 3.0;
    let late = mean(SimulatedTraffic::late_percent);
    let spare = mean(SimulatedTraffic::spare_percent);
    let turns = mean(|run| run.reversals() as f64);
    println!("{name}: {late:.3} % late, {spare:.0} % spare, {turns:.1} turns");
    assert!(late <= bounds.late, "{name}: {late:.3} % of the requests waited longer than 100 ms");
    assert!(spare <= bounds.spare, "{name}: {spare:.0} % more capacity than was used");
    assert!(turns <= 12.0, "{name}: turned {turns:.1} times in ten minutes");
}

#[test]
fn follows_steps() {
    check("step", &Bounds { late: 0.27, spare: 147.0 }, |time| if (60.0..360.0).contains(&time) { 500.0 } else { 50.0 });
}

#[test]
fn follows_ramps() {
    let ramp = |time: f64| 20.0 + 980.0 * (time / 400.0).min((600.0 - time) / 200.0);
    check("ramp", &Bounds { late: 0.01, spare: 95.0 }, ramp);
}

#[test]
fn follows_spikes() {
    check("spikes", &Bounds { late: 0.88, spare: 971.0 }, |time| if time > 30.0 && time % 60.0 < 5.0 { 500.0 } else { 50.0 });
}

#[test]
fn follows_waves() {
    check("sine", &Bounds { late: 0.22, spare: 149.0 }, |time| 500.0 + 400.0 * (std::f64::consts::TAU * time / 200.0).sin());
}

#[test]
fn follows_a_random_walk() {
    let mut random = Random::new(5);
    let step = |rate: &f64| Some((rate * (0.18 * random.normal()).exp()).clamp(20.0, 900.0));
    let rates: Vec<f64> = std::iter::successors(Some(300.0), step).take(601).collect();
    check("random walk", &Bounds { late: 0.31, spare: 284.0 }, |time| rates[time as usize]);
}

#[test]
fn steady_load_keeps_the_size() {
    check("flat", &Bounds { late: 0.19, spare: 126.0 }, |_| 300.0);
    let scale = AutoscalerConfig { slots: 70, ..SCALE };
    for seconds in [0.001, 0.1, 5.0] {
        let run = simulation::run(scale, Service { seconds, at_once: 100 }, 300.0, 1, |_| 100.0);
        assert!(run.reversals() <= 1, "requests of {seconds} s: {:?}", run.sizes);
        assert!(run.spare_percent() <= 100.0 || run.sizes.is_empty(), "requests of {seconds} s: {:?}", run.sizes);
    }
}

/// An earlier version forgot short peaks between two calls and changed the size hundreds of times in ten minutes.
#[test]
fn keeps_instances_added_for_a_short_queue() {
    let changes = simulate_sizes(&SCALE, 2, 600, 10, |tick, _| load(5.0, if tick % 20 == 0 { 20.0 } else { 0.0 }));
    assert_eq!(changes, [(0, 5)]);
}

#[test]
fn scales_down_after_the_stabilization_window_by_at_least_a_fifth() {
    let after = |requests: f64| simulate_sizes(&SCALE, 10, 120, 10, |tick, _| load(if tick < 40 { 30.0 } else { requests }, 0.0));
    assert_eq!(after(27.0), [], "9 instances would be enough");
    assert_eq!(after(24.0), [(70, 8)]);
    assert_eq!(after(0.0), [(70, 1)]);
    let above_min = simulate_sizes(&AutoscalerConfig { min: 5, ..SCALE }, 6, 120, 10, |_, _| load(1.0, 0.0));
    assert_eq!(above_min, [(60, 5)], "the load needs fewer than `min`");
}

#[test]
fn scales_down_in_one_step_when_load_ends() {
    for down_millis in [10_000, 60_000] {
        let ended = |tick: u32, over: f64| 40.0 * (1.0 - f64::from(tick.saturating_sub(40)) / 4.0 / over).max(0.0);
        let load = |tick, _| LoadTotals {
            in_flight_1s: ended(tick, 1.0),
            in_flight_10s: ended(tick, 10.0),
            finished: 400.0,
            ..LoadTotals::default()
        };
        let changes = simulate_sizes(&AutoscalerConfig { down_millis, ..SCALE }, 1, 200, 10, load);
        assert_eq!(changes.iter().map(|(_, size)| *size).collect::<Vec<_>>(), [13, 1], "{changes:?}");
    }
}

#[test]
fn new_leader_waits_for_the_stabilization_window() {
    let mut history = LoadHistory::default();
    assert_eq!(recommend_size(&SCALE, 10, 3, &load(1.0, 0.0), &mut history, Timestamp(5)), None);
    assert_eq!(recommend_size(&SCALE, 10, 3, &load(0.0, 0.0), &mut history, Timestamp(60_004)), None);
    let idle = recommend_size(&SCALE, 10, 3, &load(0.0, 0.0), &mut history, Timestamp(60_005)).expect("the window is over");
    assert_eq!((idle.instances, idle.reason.to_string()), (1, "less load for 1m, 0 requests in flight now".to_owned()));
    let busy = recommend_size(&SCALE, 2, 3, &load(40.0, 0.0), &mut LoadHistory::default(), Timestamp(5)).expect("scales up at once");
    assert_eq!((busy.instances, busy.reason.to_string()), (13, "40 requests in flight".to_owned()));
}

/// CPU pressure as workers report it. `work` is the CPU time of the component in nodes, `others` the share that other
/// processes use on each node.
fn pressure(work: f64, others: &[f64], instances: u32) -> f64 {
    let nodes = others.len().min(instances as usize);
    let used = work / nodes as f64;
    let on_node = |other: &f64| if used < 0.1 { 0.0 } else { used / (used + (1.0 - used - other).max(0.0)) };
    others[..nodes].iter().map(on_node).sum()
}

#[test]
fn cpu_pressure_adds_nodes() {
    let grown = |work: f64, others: &[f64]| {
        simulate_sizes(&SCALE, 1, 600, others.len() as u32, |_, now_size| LoadTotals {
            pressure: pressure(work, others, now_size),
            ..load(1.0, 0.0)
        })
    };
    assert_eq!(grown(0.6, &[0.0; 5]), []);
    assert_eq!(grown(1.0, &[0.0; 5]), [(0, 2)]);
    assert_eq!(grown(5.0, &[0.0; 5]).last(), Some(&(0, 5)), "never more than there are nodes");
    assert_eq!(grown(2.0, &[0.0; 1]), []);
}

#[test]
fn a_component_that_fills_its_cpus_grows_only_to_other_nodes() {
    let sizes = |start, workers, is_cpu_bound| {
        let load = LoadTotals { is_cpu_bound, lag: 500.0, message_slots: 10, ..load(40.0, 0.0) };
        simulate_sizes(&SCALE, start, 120, workers, |_, _| load)
    };
    assert_eq!(sizes(1, 1, true), []);
    assert_eq!(sizes(1, 3, true), [(0, 3)]);
    assert_eq!(sizes(5, 3, true), [], "it keeps the instances that have requests");
    assert_eq!(sizes(1, 1, false), [(0, 13)]);
}

#[test]
fn a_component_that_waits_on_a_busy_node_does_not_fill_its_cpus() {
    assert!(fills_cpus(0.95, 1.5, 1.6));
    assert!(!fills_cpus(0.75, 1.5, 1.5), "the node has idle time");
    assert!(!fills_cpus(1.0, 0.3, 0.3), "other programs fill the node");
    assert!(!fills_cpus(1.0, 1.0, 8.0), "other components fill the node");
}

/// On a node with other load, one instance fills the processors, and two cause little pressure.
#[test]
fn doubles_the_stabilization_window_after_a_relapse() {
    let changes = simulate_sizes(&SCALE, 1, 3_600, 3, |_, now_size| LoadTotals {
        pressure: pressure(0.4, &[0.6, 0.0, 0.0], now_size),
        ..load(1.0, 0.0)
    });
    let times: Vec<u32> = changes.iter().filter(|(_, size)| *size == 1).map(|(second, _)| *second).collect();
    let minutes: Vec<u32> = times.windows(2).map(|pair| (pair[1] - pair[0]) / 60).collect();
    assert_eq!(times[0], 60);
    assert_eq!(minutes[..4], [2, 4, 8, 8]);
}

#[test]
fn corrects_a_size_outside_min_and_max_at_once() {
    let corrected = |now_size, min, max| {
        recommend_size(&AutoscalerConfig { min, max, ..SCALE }, now_size, 3, &load(1.0, 0.0), &mut LoadHistory::default(), Timestamp(1))
    };
    let limits = |instances, min, max| Some(Resize { instances, reason: ResizeReason::Limits { min, max } });
    assert_eq!(corrected(10, 2, 5), limits(5, 2, 5));
    assert_eq!(corrected(1, 2, 5), limits(2, 2, 5));
    assert_eq!(corrected(1, 0, 5), None);
}

#[test]
fn stays_between_min_and_max_with_random_reports() {
    let mut random = Random::new(9);
    let mut pick = |most: f64| (random.next() * most) as u32;
    let figures = [0.0, 0.3, 7.0, 1e3, 1e300, -5.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY];
    let mut history = LoadHistory::default();
    let mut now_size = 1;
    for _ in 0..50_000 {
        let mut figure = || figures[pick(8.99) as usize];
        let load = LoadTotals {
            in_flight_1s: figure(),
            in_flight_10s: figure(),
            waiting: figure(),
            finished: figure(),
            pressure: figure(),
            cpu: figure(),
            lag: figure(),
            message_slots: 16,
            capacity: Some(figure() as u32),
            instance_cores: Some(figure() as u32),
            is_incomplete: figure() > 1.0,
            is_cpu_bound: figure() > 1.0,
        };
        let min = pick(9.0);
        let scale = AutoscalerConfig { min, max: min + pick(20.0), slots: pick(3.0), down_millis: u64::from(pick(2_000.0)), ..SCALE };
        if let Some(resize) = recommend_size(&scale, now_size, pick(5.0), &load, &mut history, Timestamp(pick(100_000.0).into())) {
            assert!(resize.instances >= min && resize.instances <= scale.max, "{resize:?} {scale:?}");
            assert_ne!(resize.instances, now_size);
            now_size = resize.instances;
        }
        assert!(history.demand.len() <= 31, "{}", history.demand.len());
    }
}

#[test]
fn resize_reasons_are_sentences() {
    let reason =
        |load: LoadTotals| recommend_size(&SCALE, 2, 3, &load, &mut LoadHistory::default(), Timestamp(1)).expect("more").reason.to_string();
    assert_eq!(reason(load(312.0, 3.0)), "312 requests in flight");
    assert_eq!(reason(load(8.0, 90.0)), "90 requests waiting for an instance");
    assert_eq!(reason(LoadTotals { pressure: 1.88, ..load(1.0, 0.0) }), "processors 94 % busy");
    let computing = LoadTotals { cpu: 3.9, instance_cores: Some(2), ..load(4.0, 0.0) };
    assert_eq!(reason(computing), "3.9 cores in use; the sandboxes of an instance can use 2");
    let mut history = LoadHistory::default();
    let mut ended = |in_flight: f64, now: u64| recommend_size(&SCALE, 3, 3, &load(in_flight, 0.0), &mut history, Timestamp(now));
    assert_eq!((ended(5.0, 0), ended(1.0, 1_000), ended(0.0, 2_000)), (None, None, None));
    assert_eq!(ended(0.0, 61_000).map(|resize| resize.reason.to_string()).as_deref(), Some("no requests for 59s"));
    assert_eq!(ResizeReason::Limits { min: 2, max: 10 }.to_string(), "`scale` asks for 2 to 10 instances");
    assert_eq!(ResizeReason::Concurrency { in_flight: 1 }.to_string(), "1 request in flight");
}

#[test]
fn scales_to_zero_when_idle_and_back_with_load() {
    let scale = AutoscalerConfig { min: 0, max: 5, ..SCALE };
    let mut history = LoadHistory::default();
    let mut at = |second: u64, now_size: u32, in_flight: f64| {
        let resize = recommend_size(&scale, now_size, 3, &load(in_flight, 0.0), &mut history, Timestamp(second * 1_000));
        resize.map(|resize| resize.instances)
    };
    assert_eq!((at(0, 1, 0.0), at(59, 1, 0.0), at(61, 1, 0.0)), (None, None, Some(0)));
    assert_eq!((at(62, 0, 0.0), at(63, 0, 0.01)), (None, None), "single requests need no booked memory");
    assert_eq!(at(64, 0, 3.0), Some(2));
    assert_eq!((at(65, 2, 0.01), at(100, 2, 0.01)), (None, None));
}

#[test]
fn lag_adds_instances_by_the_time_a_message_takes() {
    let check = |lag, in_flight_1s, finished, expected| {
        let load = LoadTotals { lag, in_flight_1s, finished, message_slots: 10, ..LoadTotals::default() };
        assert_eq!(instances_for_lag(&load), expected, "{load:?}");
    };
    check(0.0, 10.0, 100.0, 0);
    check(5_000.0, 0.0, 0.0, 1);
    check(3.0, 3.0, 30.0, 1);
    check(10.0, 10.0, 100.0, 2);
    check(2_000.0, 10.0, 100.0, 7);
    check(2_000.0, 10.0, 5_000.0, 2);
}

#[test]
fn plans_with_what_sandboxes_and_memory_allow() {
    let scale = AutoscalerConfig { slots: 70, ..SCALE };
    let streams = |capacity| LoadTotals { finished: 0.0, capacity, ..load(48.0, 0.0) };
    assert_eq!(simulate_sizes(&scale, 1, 300, 3, |_, _| streams(None)), []);
    assert_eq!(simulate_sizes(&scale, 1, 300, 3, |_, _| streams(Some(24))), [(0, 4)], "and it does not shrink while they are open");
    let resize = recommend_size(&scale, 1, 3, &streams(Some(24)), &mut LoadHistory::default(), Timestamp(0)).expect("a new size");
    assert_eq!(resize.reason.to_string(), "48 requests in flight; the sandboxes or the memory of an instance allow 24");
}

#[test]
fn shrinks_only_after_a_whole_window_of_complete_reports() {
    let missing_until =
        |second: u32, in_flight| move |tick: u32, _| LoadTotals { is_incomplete: tick < second * 4, ..load(in_flight, 0.0) };
    assert_eq!(simulate_sizes(&SCALE, 7, 400, 3, missing_until(200, 0.0)), [(260, 1)]);
    assert_eq!(simulate_sizes(&SCALE, 7, 10, 3, missing_until(200, 36.0)), [(0, 12)], "it still grows");
}

#[test]
fn booked_processor_time_asks_for_instances_beyond_the_nodes() {
    let resize = |booked_cpu_millis, cpu| {
        let (scale, load) = (AutoscalerConfig { booked_cpu_millis, ..SCALE }, LoadTotals { cpu, ..load(1.0, 0.0) });
        recommend_size(&scale, 1, 1, &load, &mut LoadHistory::default(), Timestamp(0)).map(|one| (one.instances, one.reason.to_string()))
    };
    assert_eq!(resize(500, 0.34), None);
    assert_eq!(resize(500, 0.375), Some((2, "375m of processor time in use, 500m booked per instance".to_owned())));
    assert_eq!(resize(500, 2.0).map(|(instances, _)| instances), Some(6));
    assert_eq!(resize(0, 2.0), None, "without a booking another instance on the same node gains nothing");
}
