//! The text that a scraper reads.

use std::time::Duration;

use http::StatusCode;

use super::*;

#[test]
fn encodes_metrics_as_text() {
    let mut registry = Registry::with_prefix("shoal");
    let metrics = Metrics::register(&mut registry);
    let component = metrics.add_component(&"hello/web".parse().expect("a valid id"));
    component.metrics.record_request(StatusCode::OK, Duration::from_micros(80), 3, 5);
    component.metrics.record_request(StatusCode::OK, Duration::from_secs(60), 0, 5);
    component.metrics.record_request(StatusCode::from_u16(299).expect("a status"), Duration::from_millis(2), 0, 0);
    component.metrics.record_request(StatusCode::from_u16(799).expect("a status"), Duration::from_millis(2), 0, 0);
    metrics.count_refusal(model::Code::E0501);
    metrics.count_ejection();
    component.metrics.forwarded.fetch_add(2, Ordering::Relaxed);
    component.metrics.sent_again.fetch_add(1, Ordering::Relaxed);
    let open = metrics.connection_opened(ListenerKind::Http);
    drop(metrics.connection_opened(ListenerKind::Https));
    let read = metrics.stats();
    let counted = |component: &ComponentStats| (component.requests, component.errors(), component.durations[1], component.durations[14].1);
    assert_eq!(read.components.iter().map(counted).collect::<Vec<_>>(), [(4, 0, (0.000_1, 1), 1)]);
    assert_eq!((read.connections, read.connections_open), (2, 1));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("a string takes any text");
    drop(open);
    for line in [
        "shoal_gateway_requests_total{namespace=\"default\",app=\"hello\",component=\"web\",code=\"200\"} 2",
        "shoal_gateway_requests_total{namespace=\"default\",app=\"hello\",component=\"web\",code=\"2xx\"} 1",
        "shoal_gateway_requests_total{namespace=\"default\",app=\"hello\",component=\"web\",code=\"other\"} 1",
        "shoal_gateway_request_duration_seconds_bucket{le=\"0.0001\",namespace=\"default\",app=\"hello\",component=\"web\"} 1",
        "shoal_gateway_request_duration_seconds_bucket{le=\"+Inf\",namespace=\"default\",app=\"hello\",component=\"web\"} 4",
        "shoal_gateway_request_duration_seconds_count{namespace=\"default\",app=\"hello\",component=\"web\"} 4",
        "shoal_gateway_request_bytes_total{namespace=\"default\",app=\"hello\",component=\"web\"} 3",
        "shoal_gateway_response_bytes_total{namespace=\"default\",app=\"hello\",component=\"web\"} 10",
        "shoal_gateway_requests_in_flight{namespace=\"default\",app=\"hello\",component=\"web\"} 0",
        "shoal_gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"} 0",
        "shoal_gateway_requests_forwarded_total{namespace=\"default\",app=\"hello\",component=\"web\"} 2",
        "shoal_gateway_requests_sent_again_total{namespace=\"default\",app=\"hello\",component=\"web\"} 1",
        "shoal_gateway_ejections_total 1",
        "shoal_gateway_refused_total{reason=\"E0501\"} 1",
        "shoal_gateway_connections_total{listener=\"http\"} 1",
        "shoal_gateway_connections_total{listener=\"https\"} 1",
        "shoal_gateway_connections_open{listener=\"http\"} 1",
        "shoal_gateway_connections_open{listener=\"https\"} 0",
    ] {
        assert!(text.lines().any(|has| has == line), "{line} is missing in\n{text}");
    }
}
