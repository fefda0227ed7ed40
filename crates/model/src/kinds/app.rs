//! The fields of an App, except those with a file of their own: `health`, `links`, `placement`, `reuse`, `rollout`, `routes`, `triggers` and `upstream`.

use super::{
    grants::{EGRESS, FILE, SECRET_REFERENCE},
    shape::{Shape, record, record_of},
};
use crate::{
    health::HEALTH, limits::REPLICAS_MAX, links::LINKS, listen::LISTEN, placement::PLACEMENT, queue::TRIGGERS, reuse::REUSE,
    rollout::ROLLOUT, routing::route::ROUTE, spin::SPIN, upstream::UPSTREAM, volume::VOLUME_MOUNT,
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
        /// The default value. A variable without a default is required.
        "default": Shape::Raw,
        /// The purpose of the variable.
        "description": Shape::Text,
    }
}

record! {
    /// One named component of an app.
    pub COMPONENT "Component" [["source"], ["upstream"]] {
        /// The source of the component: a file relative to the manifest, a directory whose files are served as a web site, `oci://…`, `https://…`, or `sha256:…` already stored. Mutually exclusive with `upstream`.
        "source": Shape::Source; required(),
        /// Existing HTTP servers that answer its requests, in place of `source`.
        "upstream": record_of!(UPSTREAM),
        /// How the component is built on the developer's machine. The cluster never runs the build.
        "build": record_of!(BUILD),
        /// Runs a command-line program that listens on a port as a service. `reuse` then defaults to one long-lived sandbox per instance, which takes `maxInFlight` requests at once.
        "listen": record_of!(LISTEN),
        /// Makes it a middleware in front of this component of the app, which it calls through `wasi:http/handler` or as `http://next.internal/`.
        "next": Shape::Name,
        /// Libraries that satisfy its WIT imports, by package (`acme:geo`), interface (`acme:geo/lookup`) or the label of an import.
        "uses": Shape::Map(&Shape::SourceOr(&DEPENDENCY)),
        /// Environment variables of the guest.
        "env": Shape::Map(&Shape::Raw),
        /// Values for `wasi:config/store`, or only `{config: NAME}` to refer to a Config.
        "config": Shape::Settings,
        /// Secret values for `wasi:config/store` and the environment.
        "secrets": Shape::Map(&Shape::Record(&SECRET_REFERENCE)),
        /// Arguments of the guest.
        "args": Shape::List(&Shape::Raw),
        /// Read-only files for the guest.
        "files": Shape::List(&Shape::Record(&FILE)),
        /// Persistent files for the guest. The component then has at most one instance and one sandbox, and releases pause it briefly.
        "volume": record_of!(VOLUME_MOUNT),
        /// Which requests it answers.
        "routes": Shape::List(&Shape::Record(&ROUTE)),
        /// The number of instances.
        "scale": record_of!(SCALE),
        /// Resource limits of one instance.
        "resources": record_of!(RESOURCES),
        /// How sandboxes are reused. By default, a WASI 0.2 component gets a fresh sandbox per request, and the sandbox of a WASI 0.3 component handles concurrent requests.
        "reuse": record_of!(REUSE),
        /// How instances are checked.
        "health": record_of!(HEALTH),
        /// What the guest may reach inside the cluster.
        "links": record_of!(LINKS),
        /// Messages and schedules that invoke the component.
        "triggers": record_of!(TRIGGERS),
        /// Destinations outside the cluster that the guest may reach.
        "egress": record_of!(EGRESS),
        /// Where its instances may run.
        "placement": record_of!(PLACEMENT),
        /// What a component that was written for Spin expects of its host.
        "spin": record_of!(SPIN),
    }
}

record! {
    /// A library in the sandbox of the component. A plain `SOURCE` stands for `{source: SOURCE}`.
    pub DEPENDENCY "Dependency" {
        /// The component that exports the interfaces: a file relative to the manifest, `oci://…`, `https://…`, or `sha256:…` already stored.
        "source": Shape::Source; required(),
        /// How the library is built on the developer's machine.
        "build": Shape::Record(&BUILD),
        /// The exported interface, if its name differs from the name of the import.
        "export": Shape::Text,
        /// What the library may use of the component's access. By default it gets nothing.
        "inherit": Shape::List(&Shape::Word(&["egress", "env", "files", "stores"])),
    }
}

record! {
    /// A build on the developer's machine, run by `shoal build`, `apply --build` and `shoal dev`.
    pub BUILD "Build" as Build {
        /// The build command, run with `sh -c`.
        "command": Shape::Text; required() => command: String,
        /// The working directory, relative to the manifest.
        "dir": Shape::Text; default(".") => dir: String,
        /// The sources, relative to `dir`: files, directories, and patterns for the last name, such as `*.py` or `*/`. `!PATH` excludes a path.
        "watch": Shape::List(&Shape::Text); default("[src]") => watch: Vec<String>,
    }
}

record! {
    /// The number of instances. If omitted, a component keeps its current scale, and a new component gets `{min: 0, max: 100}`; a new upstream gets `min: 2`, and a component with a `volume` gets `replicas: 1`.
    pub SCALE "Scale" [["replicas"], ["min", "max", "target", "tolerance", "stabilize", "idleAfter"], ["perNode"]] {
        /// A fixed number of instances; 0 stops the component.
        "replicas": Shape::Integer { min: 0, max: REPLICAS_MAX as u64 },
        /// The minimum number of instances. With 0, a component without requests is idle after `stabilize.down`: it reserves no memory, and answers the next request immediately.
        "min": INSTANCES; default("0"),
        /// The maximum number of instances. With a `volume`, the default is 1.
        "max": Shape::Integer { min: 1, max: REPLICAS_MAX as u64 }; default("100"),
        /// The autoscaling target.
        "target": record_of!(TARGET),
        /// The stabilization window before the number of instances changes.
        "stabilize": record_of!(STABILIZE),
        /// One instance on every node.
        "perNode": Shape::Boolean; default("false"),
    }
}

record! {
    /// The autoscaling target, in addition to CPU usage and message lag.
    pub TARGET "Target" [["concurrency"], ["rps"], ["cpu"], ["queueLag"], ["p95Latency"]] {
        /// Concurrent requests per instance, or a percentage of `maxInFlight`.
        "concurrency": Shape::CountOrPercent; default("70%"),
    }
}

record! {
    /// How long the load must stay low before scaling down.
    pub STABILIZE "Stabilize" {
        /// The delay before scaling down. Scaling up is immediate.
        "down": Shape::Duration; default("60s"),
    }
}

record! {
    /// Resource limits of one instance.
    pub RESOURCES "Resources" {
        /// The memory limit of one sandbox, for all its memories and tables together: 1Mi to `instanceMemory`, and at most 4Gi.
        "memory": Shape::Size; default("64Mi"),
        /// The memory limit of all sandboxes of one instance together. This amount counts against `quota.memory`.
        "instanceMemory": Shape::Size; default("256Mi"),
        /// The memory that an instance reserves even if it uses less, up to `instanceMemory`. Defaults to 2Mi, or to `instanceMemory` if that is above 256Mi. Not allowed in `limits` of a Namespace.
        "reserve": Shape::Size,
        /// The CPU share of an instance on a busy node. It counts against `quota.cpu`. A value above 100m is also reserved on the node.
        "cpu": Shape::Cpu; default("100m"),
        /// The maximum number of concurrent requests per instance. For an upstream the default is 1024.
        "maxInFlight": Shape::AT_LEAST_ONE; default("100"),
        /// The queue for requests that cannot start immediately.
        "queue": record_of!(QUEUE),
        /// The timeout for the response headers, also for links and triggers. At the default it follows the longest `timeout` of the routes.
        "timeout": Shape::Duration; default("30s"),
        /// The CPU time limit of one request. The budget refills while a response streams.
        "cpuTime": Shape::Duration; default("5s"),
    }
}

record! {
    /// The queue for requests that cannot start immediately.
    pub QUEUE "Waiting" {
        /// The maximum number of queued requests.
        "length": Shape::COUNT; default("1024"),
        /// The maximum time that a request stays queued. With a `volume`, the default becomes 20s, to cover a handover.
        "wait": Shape::Duration; default("5s"),
    }
}
