//! Decides at which priority guests compute beyond their bookings. Idle priority is meant to yield to the node's requests,
//! but it yields to every other program too. So it is used only while other programs leave the worker enough CPU time.

use std::fs;

use rustix::{
    thread::{CpuSet, sched_getaffinity},
    time::ClockId,
};
use tokio::runtime::{Handle, RuntimeMetrics};

use crate::{clock::read_clock, limits};

/// The unit of `/proc/stat`.
const TICK_NANOS: u64 = 10_000_000;

/// How the turns run that no booking pays for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpareTurns {
    /// The kernel gives them the CPU time that requests leave.
    IdlePriority,
    /// Other programs keep the machine busy.
    NormalPriority,
    /// Other programs keep the machine busy, and short requests need the worker's share of it.
    Suspended,
}

/// Returns the next setting, given the current setting.
pub(crate) type Monitor = Box<dyn FnMut(SpareTurns) -> SpareTurns + Send>;

/// Counters that only grow.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    at_nanos: u64,
    machine: MachineTime,
    /// CPU time of this process.
    own_nanos: u64,
    /// Mean time for which a request thread had work, including its wait for a CPU.
    request_nanos: u64,
}

/// Sums over the CPUs on which this process may run. Time that a hypervisor took is in neither sum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct MachineTime {
    cpus: u32,
    busy_nanos: u64,
    idle_nanos: u64,
}

/// Monitors this machine and the caller's tokio runtime, for a worker that may use `processors`.
pub(crate) fn monitor(processors: usize) -> Monitor {
    let requests = Handle::try_current().ok().map(|runtime| runtime.metrics());
    let mut previous = None;
    Box::new(move |current| {
        let sample = Sample::read(requests.as_ref());
        previous.replace(sample).map_or(current, |before| decide(current, &before, &sample, processors))
    })
}

fn decide(current: SpareTurns, before: &Sample, after: &Sample, processors: usize) -> SpareTurns {
    let growth = |counter: fn(&Sample) -> u64| counter(after).saturating_sub(counter(before)) as f64;
    let idle = growth(|sample| sample.machine.idle_nanos);
    let total = idle + growth(|sample| sample.machine.busy_nanos);
    if total == 0.0 {
        // The kernel reports nothing.
        return SpareTurns::IdlePriority;
    }
    let available_cpus = (idle + growth(|sample| sample.own_nanos)) / total * f64::from(after.machine.cpus);
    let needed = if current == SpareTurns::IdlePriority { limits::CONTENDED_BELOW } else { limits::UNCONTENDED_FROM };
    if available_cpus >= needed * processors as f64 {
        SpareTurns::IdlePriority
    } else if growth(|sample| sample.request_nanos) < limits::REQUESTS_BUSY_FROM * growth(|sample| sample.at_nanos) {
        SpareTurns::NormalPriority
    } else {
        SpareTurns::Suspended
    }
}

impl Sample {
    fn read(requests: Option<&RuntimeMetrics>) -> Self {
        let allowed = sched_getaffinity(None).ok();
        let is_allowed = |cpu: usize| allowed.as_ref().is_none_or(|allowed| cpu < CpuSet::MAX_CPU && allowed.is_set(cpu));
        let request_nanos = requests.map_or(0, |requests| {
            let threads = requests.num_workers();
            (0..threads).map(|thread| requests.worker_total_busy_duration(thread).as_nanos() as u64 / threads as u64).sum::<u64>()
        });
        Self {
            machine: MachineTime::parse(&fs::read_to_string("/proc/stat").unwrap_or_default(), is_allowed),
            at_nanos: read_clock(ClockId::Monotonic),
            own_nanos: read_clock(ClockId::ProcessCPUTime),
            request_nanos,
        }
    }
}

impl MachineTime {
    fn parse(stat: &str, is_allowed: impl Fn(usize) -> bool) -> Self {
        let mut sum = Self::default();
        for (cpu, fields) in stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' ')) {
            let ticks: Vec<u64> = fields.split_whitespace().map_while(|field| field.parse().ok()).collect();
            if cpu.parse::<usize>().is_ok_and(&is_allowed)
                && let [user, nice, system, idle, io_wait, interrupts, soft_interrupts, ..] = ticks[..]
            {
                sum.cpus += 1;
                sum.busy_nanos += (user + nice + system + interrupts + soft_interrupts) * TICK_NANOS;
                sum.idle_nanos += (idle + io_wait) * TICK_NANOS;
            }
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::{SpareTurns::*, *};

    #[test]
    fn idle_priority_is_used_unless_other_programs_take_the_machine() {
        // For a worker with two processors. CPU time is in percent of one CPU, and the load of request threads in percent.
        for (what, current, cpus, own, others, requests, expected) in [
            ("an idle machine", IdlePriority, 2, 0, 0, 0, IdlePriority),
            ("the node's own load", IdlePriority, 2, 200, 0, 100, IdlePriority),
            ("a load generator on one CPU", IdlePriority, 2, 100, 100, 100, IdlePriority),
            ("a CPU quota on a large, well used host", IdlePriority, 64, 200, 5_000, 0, IdlePriority),
            ("busy loops starve the idle threads", IdlePriority, 2, 1, 199, 0, NormalPriority),
            ("a fair share beside two loops", NormalPriority, 2, 100, 100, 0, NormalPriority),
            ("busy loops and many requests", NormalPriority, 2, 60, 140, 90, Suspended),
            ("the requests end", Suspended, 2, 10, 190, 5, NormalPriority),
            ("the loops end", Suspended, 2, 190, 10, 90, IdlePriority),
            ("no statistics", NormalPriority, 0, 0, 0, 0, IdlePriority),
        ] {
            let machine = MachineTime { cpus, busy_nanos: own + others, idle_nanos: u64::from(cpus) * 100 - own - others };
            let sample = Sample { at_nanos: 100, machine, own_nanos: own, request_nanos: requests };
            assert_eq!(decide(current, &Sample::default(), &sample, 2), expected, "{what}");
        }
    }

    #[test]
    fn counts_only_allowed_cpus_and_no_stolen_time() {
        let stat = "cpu  9 9 9 9 9 9 9 9\ncpu0 9 9 9 9 9 9 9 9\ncpu1 1 2 3 40 50 4 5 900 0 0\nintr 7\n";
        let expected = MachineTime { cpus: 1, busy_nanos: 15 * TICK_NANOS, idle_nanos: 90 * TICK_NANOS };
        assert_eq!(MachineTime::parse(stat, |cpu| cpu == 1), expected);
    }
}
