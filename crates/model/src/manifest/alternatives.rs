//! What to write in place of fields and values that people expect, and that the format does not have.

/// The record, the field, and the advice.
pub(super) const FIELDS: &[(&str, &str, &str)] = &[
    ("ClusterSpec", "registries", "remove it: the command line pulls `source: oci://…`, with the login of `docker login`"),
    ("ClusterSpec", "drains", "remove it; start each node with `--otlp URL` for traces, and read logs with   shoal logs"),
    ("ClusterSpec", "defaults", "write `limits` in a Namespace, or `defaults` in an App"),
    ("Scale", "tolerance", "remove it: the number of instances has a margin built in, and `stabilize.down` delays scaling down"),
    ("Scale", "idleAfter", "write `stabilize.down` instead: with `min: 0` a component is idle after that time"),
    ("Target", "rps", "write `concurrency` instead: requests per second times the duration of a request in seconds"),
    ("Target", "cpu", "remove it: CPU usage always scales a component that has `min` and `max`"),
    ("Target", "queueLag", "remove it: the lag of `triggers.messages` scales the component by itself"),
    ("Target", "p95Latency", "write `concurrency` instead: slower responses raise it, and more instances do not fix a slow database"),
    ("Stabilize", "up", "remove it: instances start in milliseconds, so they are added at once; `scale.max` limits how many"),
    ("NamespaceSpec", "registries", "remove it: sources are files and digests, and come from no registry"),
    ("Links", "wasi:keyvalue", "write `store` instead"),
    ("Links", "shoal:messaging", "write `queue` instead"),
    ("QueueSpec", "onDelete", "remove it: only `shoal delete queue NAME --with-data` deletes the messages"),
    (
        "QueueSpec",
        "allowFrom",
        "remove it: links stay within a namespace; share the messages through a component with a route, which checks a key from `secrets`",
    ),
    ("Messages", "group", "remove it: the instances of a component share its messages, and every component gets each message"),
    (
        "Rollout",
        "maxSurge",
        "remove it: on a full node a new instance takes over the memory of an old one, so a rollout needs no extra capacity",
    ),
    ("Rollout", "maxUnavailable", "remove it: the old instances serve until the new ones are ready, and a rollout needs no extra capacity"),
    (
        "Rollout",
        "healthyAfter",
        "remove it: a new revision is judged by real requests; `rollout.gate` and `rollout.watch` set how strictly and how long",
    ),
    ("Rollout", "deadline", "remove it; limit the wait with   shoal apply --timeout 5m   and give up with   shoal rollout abort"),
    (
        "Route",
        "retry",
        "remove it: requests that are safe to repeat are retried already; retrying a 5xx multiplies load, and is left to the client",
    ),
    ("Route", "sticky", "write   hashBy: cookie:NAME   with the cookie of your session"),
    ("Route", "priority", "remove it: the most specific route answers; narrow one with `path`, `exact`, `methods` or `headers`"),
    ("Tls", "acme", "write   tls: auto   and name the issuer in `acme` of the Cluster"),
    ("StoreSpec", "onDelete", "remove it: only `shoal delete store NAME --with-data` deletes the data"),
    (
        "StoreSpec",
        "allowFrom",
        "remove it: links stay within a namespace; share the data through a component with a route, which checks a key from `secrets`",
    ),
];

/// The help for the unknown field `name` of the record `record`.
pub(super) fn of_field(record: &str, name: &str) -> Option<&'static str> {
    FIELDS.iter().find(|(of, field, _)| (*of, *field) == (record, name)).map(|(.., help)| *help)
}

/// The help for a `word` that is not among the `allowed` words.
pub(super) fn of_word(allowed: &[&str], word: &str) -> Option<&'static str> {
    let help =
        "write   strategy: rolling   which needs no extra capacity: on a full node a new instance takes over the memory of an old one";
    (word == "recreate" && allowed.contains(&"rolling")).then_some(help)
}
