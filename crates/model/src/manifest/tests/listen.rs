//! `listen`.

use super::*;

#[test]
fn the_defaults_describe_one_process_and_conflicts_are_refused() {
    for (fields, is_refused, expected) in [
        ("", false, "maxRequests"),
        ("reuse: {keepRunning: true}, scale: {replicas: 1}", false, "keepRunning"),
        ("reuse: {maxRequests: 128}", false, "128"),
        ("resources: {maxInFlight: 777}", false, "777"),
        ("env: {PORT: '8080'}", false, "PORT"),
        ("env: {PORT: '3000'}", true, "`env.PORT` of component `web` conflicts with `listen`"),
        ("reuse: {mode: serial}", true, "maxConcurrent: 1"),
    ] {
        let output = outcome(&hello(&format!("{{source: ./a.wasm, listen: {{port: 8080}}, {fields}}}")), None, &[]);
        assert_eq!(output.matches("error[").count(), usize::from(is_refused), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}
