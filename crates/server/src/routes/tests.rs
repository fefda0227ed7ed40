//! Checks of the endpoint table: audit entries, OpenAPI.

use std::collections::BTreeMap;

use api::{
    openapi::{self, Operation},
    v1::OPEN_PATHS,
};
use control::admission::endpoint_policy::{Consistency, RequestTarget};

use super::public::{Endpoint, endpoints};

/// The audit entry of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuditTrail {
    /// Written together with the change.
    Change,
    /// Written as `begun` before the action.
    Intent,
    /// No entry, for this reason.
    Nothing(&'static str),
}

/// Every endpoint that is not a plain read.
const AUDITED: [(&str, &str, AuditTrail); 53] = [
    ("POST", "/v1/namespaces/{namespace}/jobs/{job}/output", AuditTrail::Nothing("it is a read with a body")),
    ("POST", "/v1/namespaces/{namespace}/jobs/{job}/detach", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/jobs/{job}/runs", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/jobs/{job}/cancel", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/apps/{app}/triggers", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{namespace}/apps/{app}", AuditTrail::Change),
    ("POST", "/v1/delete", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/apps/{app}/undo", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/apps/{app}/rollout", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/apps/{app}/scale", AuditTrail::Change),
    ("PUT", "/v1/artifacts/{digest}", AuditTrail::Nothing("an artifact has no effect without an apply, which has an entry")),
    ("POST", "/v1/plan", AuditTrail::Nothing("it is a read with a body")),
    ("POST", "/v1/plan/deletion", AuditTrail::Nothing("it is a read with a body")),
    ("POST", "/v1/apply", AuditTrail::Change),
    ("POST", "/v1/members/{name}/promote", AuditTrail::Intent),
    ("POST", "/v1/members/{name}/demote", AuditTrail::Intent),
    ("POST", "/v1/cluster/spread", AuditTrail::Intent),
    ("DELETE", "/v1/members/{name}", AuditTrail::Intent),
    ("DELETE", "/v1/nodes/{name}", AuditTrail::Intent),
    ("PUT", "/v1/nodes/{name}/availability", AuditTrail::Change),
    ("POST", "/v1/leader", AuditTrail::Intent),
    ("POST", "/v1/cluster/adopt", AuditTrail::Intent),
    ("DELETE", "/v1/cluster/unknown-data", AuditTrail::Change),
    ("POST", "/v1/authority/rotate", AuditTrail::Change),
    ("POST", "/v1/join-tokens", AuditTrail::Change),
    ("DELETE", "/v1/join-tokens/{id}", AuditTrail::Change),
    ("POST", "/v1/login", AuditTrail::Change),
    ("POST", "/v1/tokens", AuditTrail::Change),
    ("DELETE", "/v1/tokens/{id}", AuditTrail::Change),
    ("PUT", "/v1/namespaces/{namespace}/configs/{name}", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{namespace}/configs/{name}", AuditTrail::Change),
    ("PUT", "/v1/namespaces/{namespace}/secrets/{name}", AuditTrail::Change),
    ("PATCH", "/v1/namespaces/{namespace}/secrets/{name}", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{namespace}/secrets/{name}", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{name}", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{namespace}/stores/{name}", AuditTrail::Change),
    ("DELETE", "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys", AuditTrail::Nothing("keys are data of apps")),
    ("PUT", "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys/{*key}", AuditTrail::Nothing("keys are data of apps")),
    ("DELETE", "/v1/namespaces/{namespace}/stores/{name}/buckets/{bucket}/keys/{*key}", AuditTrail::Nothing("keys are data of apps")),
    ("DELETE", "/v1/namespaces/{namespace}/queues/{name}", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages", AuditTrail::Nothing("messages are data of apps")),
    ("DELETE", "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages", AuditTrail::Nothing("messages are data of apps")),
    ("DELETE", "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages/failed", AuditTrail::Nothing("messages are data of apps")),
    ("POST", "/v1/namespaces/{namespace}/queues/{name}/topics/{topic}/messages/retry", AuditTrail::Nothing("messages are data of apps")),
    ("DELETE", "/v1/namespaces/{namespace}/volumes/{name}", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/volumes/{name}/borrow", AuditTrail::Change),
    ("PUT", "/v1/namespaces/{namespace}/volumes/{name}/data", AuditTrail::Nothing("it needs a loan, which is audited")),
    ("POST", "/v1/namespaces/{namespace}/volumes/{name}/renew", AuditTrail::Change),
    ("POST", "/v1/namespaces/{namespace}/volumes/{name}/return", AuditTrail::Change),
    ("GET", "/v1/snapshot", AuditTrail::Intent),
    ("POST", "/v1/snapshot/saved", AuditTrail::Nothing("it changes only a metric")),
    ("POST", "/v1/snapshot/key-export", AuditTrail::Intent),
    ("GET", "/v1/secrets", AuditTrail::Nothing("it shows no value")),
];

#[test]
fn every_write_endpoint_declares_its_audit_entry() {
    let known: BTreeMap<_, _> = AUDITED.into_iter().map(|(method, path, leaves)| ((method, path), leaves)).collect();
    let endpoints: Vec<_> = endpoints().collect();
    for Endpoint { operation: Operation { method, path, .. }, policy, .. } in &endpoints {
        let leaves = known.get(&(method.as_str(), *path));
        assert!(method.is_safe() || leaves.is_some(), "{method} {path} needs an audit entry, or a reason for none in this table");
        let unwritten = matches!(leaves, Some(AuditTrail::Nothing(_))) && !method.is_safe();
        // The leader writes changes of the state; a local action has no entry.
        assert!(
            !unwritten || !matches!(policy.consistency.target(""), RequestTarget::Leader | RequestTarget::LeaderLinearizable),
            "{method} {path} is forwarded like a change"
        );
    }
    for (method, path) in known.keys() {
        let is_there = endpoints.iter().any(|endpoint| endpoint.operation.method.as_str() == *method && endpoint.operation.path == *path);
        assert!(is_there, "{method} {path} is not an endpoint");
    }
}

#[test]
fn policies_agree_with_methods_and_with_the_client() {
    for Endpoint { operation: Operation { method, path, .. }, policy, .. } in endpoints() {
        assert_eq!(policy.role.is_none(), OPEN_PATHS.contains(&path), "{method} {path}: the client decides whether to send a token");
        assert!(!method.is_safe() || !policy.consistency.is_write(), "{method} {path}: a browser may repeat it");
        let is_local = matches!(policy.consistency, Consistency::LocalRead | Consistency::LocalWrite);
        assert!(is_local || policy.role.is_some(), "{method} {path}: forwarding needs a caller");
    }
}

#[test]
fn openapi_contains_every_endpoint_and_resolves_references() {
    let operations: Vec<_> = endpoints().map(|endpoint| endpoint.operation).collect();
    let document = openapi::document(&operations);
    for asked in &operations {
        let operation = &document["paths"][asked.path.replace("{*", "{")][asked.method.as_str().to_lowercase()];
        assert!(operation["summary"] == asked.summary && !asked.summary.is_empty(), "{} {}", asked.method, asked.path);
    }
    assert_eq!(document["paths"]["/v1/apply"]["post"]["security"], serde_json::json!([{"token": ["deployer"]}]));
    assert_eq!(document["paths"]["/healthz"]["get"]["security"], serde_json::json!([]));
    let text = document.to_string();
    for (at, _) in text.match_indices("\"#/") {
        let pointer = text[at + 2..].split('"').next().expect("a reference ends");
        assert!(document.pointer(pointer).is_some_and(serde_json::Value::is_object), "{pointer} does not exist");
    }
    // Parameters that every endpoint of a kind accepts.
    let takes = |path: &str, method: &str, name: &str| {
        let parameters = document["paths"][path][method]["parameters"].as_array().expect("a list");
        let named = |parameter: &serde_json::Value| match parameter["$ref"].as_str() {
            Some(reference) => document.pointer(&reference[1..]).is_some_and(|parameter| parameter["name"] == name),
            None => parameter["name"] == name,
        };
        parameters.iter().any(named)
    };
    assert!(takes("/v1/logs", "get", "follow") && takes("/v1/apps", "get", "consistency") && !takes("/healthz", "get", "consistency"));
    assert!(takes("/v1/plan", "post", "consistency") && !takes("/v1/version", "get", "consistency"));
    assert!(takes("/v1/apply", "post", "Idempotency-Key") && !takes("/v1/apps", "get", "Idempotency-Key"));
    assert!(takes("/v1/watch", "get", "Last-Event-ID") && !takes("/v1/events", "get", "Last-Event-ID"));
    assert!(document["components"]["schemas"]["AppViewList"]["properties"]["next"].is_object());
    let answer = |path: &str| document["paths"][path]["get"]["responses"]["2XX"]["content"]["application/json"]["schema"].clone();
    assert_ne!(answer("/v1/apps"), answer("/v1/nodes"), "lists of different things are different schemas");
}
