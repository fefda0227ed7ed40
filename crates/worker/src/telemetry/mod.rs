//! What the worker measures and reports: metrics, logs of requests, spans, usage and load.

pub(crate) mod access_log;
pub(crate) mod component_metrics;
pub(crate) mod counter_window;
pub(crate) mod entered;
pub(crate) mod exporters;
pub(crate) mod failing_components;
pub(crate) mod housekeeping;
pub(crate) mod load;
pub(crate) mod log_export;
pub(crate) mod metrics;
pub(crate) mod node_health;
pub(crate) mod otlp;
pub(crate) mod recent_counts;
pub(crate) mod recent_failures;
pub(crate) mod sandbox_load;
pub(crate) mod spans;
pub(crate) mod traffic_history;
pub(crate) mod usage;
mod volume_metrics;

#[cfg(test)]
fn component_stats(component: &str, requests: u64, failed: &[(model::outcome::Cause, u64)]) -> gateway::ComponentStats {
    let mut failures = [0; model::outcome::Cause::ALL.len()];
    failed.iter().for_each(|(cause, count)| failures[*cause as usize] = *count);
    let (component, duration_sum) = (component.parse().expect("an id"), std::time::Duration::ZERO);
    gateway::ComponentStats {
        component,
        requests,
        failures,
        abandoned: 0,
        client_errors: 0,
        durations: Vec::new(),
        duration_sum,
        in_flight: 0,
        waiting: 0,
    }
}
