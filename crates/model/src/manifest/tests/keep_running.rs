//! `reuse.keepRunning`.

use super::*;

#[test]
fn settings_that_would_stop_or_duplicate_the_program_are_refused() {
    let valid = hello("{source: ./a.wasm, reuse: {keepRunning: true, sandboxes: 1, maxRequests: 0}, scale: {replicas: 1}}");
    let valid = format!("{valid}  rollout: {{autoRollback: false}}\n");
    for (manifest, error) in [
        (valid.clone(), None),
        (valid.replace("replicas: 1", "min: 1"), None),
        (valid.replace("replicas: 1", "perNode: true"), None),
        (valid.replace("true, sandboxes: 1", "false"), None),
        (valid.replace("sandboxes: 1", "sandboxes: 2"), Some("one long-lived sandbox")),
        (valid.replace(", maxRequests: 0", ""), Some("one long-lived sandbox")),
        (valid.replace("true", "true, mode: fresh"), Some("one long-lived sandbox")),
        (valid.replace("replicas: 1", "min: 0, max: 1"), Some("requires a `scale`")),
        (valid.replace(", scale: {replicas: 1}", ""), Some("requires a `scale`")),
        (valid.replace("false", "false, strategy: canary"), Some("two revisions")),
        (valid.replace("false", "true"), None),
    ] {
        let output = outcome(&manifest, None, &[]);
        assert_eq!(output.matches("error[").count(), usize::from(error.is_some()), "{output}");
        assert!(output.contains(error.unwrap_or("keepRunning")), "{output}");
    }
}
