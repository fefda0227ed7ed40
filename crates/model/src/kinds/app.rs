//! The fields of an App, except those with a file of their own: `health`, `links`, `placement`, `reuse`, `rollout`, `routes`, `triggers` and `upstream`.

use super::{
    grants::{EGRESS, FILE, SECRET_REFERENCE},
    shape::{Shape, record, record_of},
};
use crate::{
    health::HEALTH, limits::REPLICAS_MAX, links::LINKS, placement::PLACEMENT, queue::TRIGGERS, reuse::REUSE, rollout::ROLLOUT,
    routing::route::ROUTE, spin::SPIN, upstream::UPSTREAM,
};

const INSTANCES: Shape = Shape::Integer { min: 0, max: REPLICAS_MAX as u64 };

record! {
    /// The desired state of an app.
    pub APP_SPEC "AppSpec" {
        /// Variables for `${var.NAME}`, set with `--var NAME=VALUE` or `--var-file FILE`.
        "vars": Shape::Map(&Shape::Record(&VAR)),
        /// Merged into every component: maps key by key, lists and values as a whole. The component's own values win. An upstream takes only the fields that it can have.
        "defaults": Shape::Partial(&COMPONENT),
        /// How a new revision takes over.
        "rollout": record_of!(ROLLOUT),
        /// The components by name; at least one.
        "components": Shape::Names(&Shape::Record(&COMPONENT)); required(),
    }
}

record! {
    /// A variable.
    pub VAR "Var" {
        /// Its value when none is given; without a default it must be given.
        "default": Shape::Raw,
        /// What it is for.
        "description": Shape::Text,
    }
}

record! {
    /// One named component of an app.
    pub COMPONENT "Component" [["source"], ["upstream"]] {
        /// Where its bytes come from: a file beside the manifest, a directory whose files are served as a web site, `oci://…`, `https://…`, or `sha256:…` already stored. Not with `upstream`.
        "source": Shape::Source; required(),
        /// Existing HTTP servers that answer its requests, in place of `source`.
        "upstream": record_of!(UPSTREAM),
        /// How the bytes are made on the developer's machine; the cluster never runs it.
        "build": record_of!(BUILD),
        /// Environment variables of the guest.
        "env": Shape::Map(&Shape::Raw),
        /// Values for `wasi:config/store`, or `{config: NAME}` and nothing beside it.
        "config": Shape::Settings,
        /// Secret values for `wasi:config/store` and the environment.
        "secrets": Shape::Map(&Shape::Record(&SECRET_REFERENCE)),
        /// Arguments of the guest.
        "args": Shape::List(&Shape::Raw),
        /// Read-only files for the guest.
        "files": Shape::List(&Shape::Record(&FILE)),
        /// Which requests it answers.
        "routes": Shape::List(&Shape::Record(&ROUTE)),
        /// How many instances.
        "scale": record_of!(SCALE),
        /// What one instance may use.
        "resources": record_of!(RESOURCES),
        /// How sandboxes are used again. Left out, a component of WASI 0.2 gets a fresh one per request and one of WASI 0.3 answers several at once.
        "reuse": record_of!(REUSE),
        /// How instances are checked.
        "health": record_of!(HEALTH),
        /// What the guest may reach inside the cluster.
        "links": record_of!(LINKS),
        /// What starts it beside requests.
        "triggers": record_of!(TRIGGERS),
        /// What the guest may reach outside.
        "egress": record_of!(EGRESS),
        /// Where its instances may run.
        "placement": record_of!(PLACEMENT),
        /// What a component that was written for Spin expects of its host.
        "spin": record_of!(SPIN),
    }
}

record! {
    /// A build on the developer's machine, run by `shoal build`, `apply --build` and `shoal dev`.
    pub BUILD "Build" as Build {
        /// Run through `sh -c`.
        "command": Shape::Text; required() => command: String,
        /// Where it runs, relative to the manifest.
        "dir": Shape::Text; default(".") => dir: String,
        /// Files and directories whose change starts a build, relative to `dir`.
        "watch": Shape::List(&Shape::Text); default("[src]") => watch: Vec<String>,
    }
}

record! {
    /// How many instances. Left out, a component keeps the scale it has, and a new one gets `{min: 0, max: 100}`; a new upstream gets `min: 2`.
    pub SCALE "Scale" [["replicas"], ["min", "max", "target", "tolerance", "stabilize", "idleAfter"], ["perNode"]] {
        /// A fixed number of instances; 0 stops the component.
        "replicas": Shape::Integer { min: 0, max: REPLICAS_MAX as u64 },
        /// Fewest instances. With 0 a component without requests is idle after `stabilize.down`: it books no memory, and answers the next request at once.
        "min": INSTANCES; default("0"),
        /// Most instances.
        "max": Shape::Integer { min: 1, max: REPLICAS_MAX as u64 }; default("100"),
        /// What the number of instances follows.
        "target": record_of!(TARGET),
        /// How far from the target nothing is done yet.
        "tolerance": Shape::Percent; default("10%") retired("remove it: the number of instances has a margin built in, and `stabilize.down` delays scaling down")
            misleading("the margin around the target is built in, and is no fixed share"),
        /// How long another size must be needed.
        "stabilize": record_of!(STABILIZE),
        /// How long without a request until the last instance goes.
        "idleAfter": Shape::Duration; default("60s") retired("write `stabilize.down` in its place: with `min: 0` a component is idle after that time"),
        /// One instance on every node.
        "perNode": Shape::Boolean; default("false"),
    }
}

record! {
    /// What the number of instances follows, beside processor time and the lag of messages.
    pub TARGET "Target" [["concurrency"], ["rps"], ["cpu"], ["queueLag"], ["p95Latency"]] {
        /// Requests at once per instance, or a share of `maxInFlight`.
        "concurrency": Shape::CountOrPercent; default("70%"),
        /// Requests per second per instance.
        "rps": Shape::AT_LEAST_ONE; retired("write `concurrency` in its place: requests per second times the seconds that one takes"),
        /// Share of the booked processor.
        "cpu": Shape::Percent; retired("remove it: processor time always scales a component that has `min` and `max`"),
        /// Messages waiting per instance.
        "queueLag": Shape::AT_LEAST_ONE; retired("remove it: the lag of `triggers.messages` scales the component by itself"),
        /// Time until response headers that 95 of 100 requests keep.
        "p95Latency": Shape::Duration; retired("write `concurrency` in its place: slower answers raise it, and more instances do not cure a slow database"),
    }
}

record! {
    /// How long fewer instances must be enough before the change is made.
    pub STABILIZE "Stabilize" {
        /// For more.
        "up": Shape::Duration; default("0s") retired("remove it: instances start in milliseconds, so they are added at once; `scale.max` limits how many"),
        /// The time until instances are stopped; more are started at once.
        "down": Shape::Duration; default("60s"),
    }
}

record! {
    /// What one instance may use.
    pub RESOURCES "Resources" {
        /// Hard cap of one sandbox, all its memories and tables together: 1Mi to `instanceMemory`, and at most 4Gi.
        "memory": Shape::Size; default("64Mi"),
        /// Hard sum over one instance's sandboxes, and what it counts against `quota.memory`.
        "instanceMemory": Shape::Size; default("256Mi"),
        /// What an instance books even if it uses less, up to `instanceMemory`. Left out, 2Mi, or an `instanceMemory` above 256Mi. Not for `limits` of a Namespace.
        "reserve": Shape::Size,
        /// The share of an instance on a busy node, and what it counts against `quota.cpu`. More than 100m is also booked on the node.
        "cpu": Shape::Cpu; default("100m"),
        /// Requests one instance answers at once. For an upstream the default is 1024.
        "maxInFlight": Shape::AT_LEAST_ONE; default("100"),
        /// Requests that wait for their turn.
        "queue": record_of!(QUEUE),
        /// Until the response headers, also for links and triggers. At the default it follows the longest `timeout` of the routes.
        "timeout": Shape::Duration; default("30s"),
        /// Processor time of one request; refills while a response streams.
        "cpuTime": Shape::Duration; default("5s"),
    }
}

record! {
    /// Requests that wait for their turn.
    pub QUEUE "Waiting" {
        /// How many may wait.
        "length": Shape::COUNT; default("1024"),
        /// How long one may wait.
        "wait": Shape::Duration; default("5s"),
    }
}
