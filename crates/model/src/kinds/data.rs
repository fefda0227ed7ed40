//! The fields of Job, Secret and Config. Owns their descriptions and defaults.

use super::{
    app::{BUILD, RESOURCES},
    grants::{EGRESS, FILE, SECRET_REFERENCE},
    shape::{Shape, record, record_of},
};
use crate::{links::LINKS, placement::PLACEMENT};

record! {
    /// A component that runs to its end.
    pub JOB "JobSpec" {
        /// Where its bytes come from; it exports `wasi:cli/run`.
        "source": Shape::Source; required(),
        /// How the bytes are made on the developer's machine.
        "build": record_of!(BUILD),
        /// Environment variables of the guest.
        "env": Shape::Map(&Shape::Raw),
        /// Values for `wasi:config/store`, or `{config: NAME}` and nothing beside it.
        "config": Shape::Settings,
        /// Secret values.
        "secrets": Shape::Map(&Shape::Record(&SECRET_REFERENCE)),
        /// Arguments of the guest.
        "args": Shape::List(&Shape::Raw),
        /// Read-only files for the guest.
        "files": Shape::List(&Shape::Record(&FILE)),
        /// What one run may use.
        "resources": record_of!(RESOURCES),
        /// What the guest may reach inside the cluster.
        "links": record_of!(LINKS),
        /// What the guest may reach outside.
        "egress": record_of!(EGRESS),
        /// Where it may run.
        "placement": record_of!(PLACEMENT),
        /// Runs at once.
        "parallelism": Shape::AT_LEAST_ONE; default("1"),
        /// Runs that must succeed.
        "completions": Shape::AT_LEAST_ONE; default("1"),
        /// How often a failed run is tried again.
        "retries": Shape::COUNT; default("3"),
        /// How long one run may take.
        "timeout": Shape::Duration,
        /// When it runs again.
        "schedule": record_of!(SCHEDULE),
    }
}

record! {
    /// When a Job runs again.
    pub SCHEDULE "Schedule" {
        /// Minute, hour, day, month, weekday.
        "cron": Shape::Text; required(),
        /// The time zone it is meant in.
        "timeZone": Shape::Text; default("UTC"),
        /// What happens when the last run is not done.
        "overlap": Shape::Word(&["allow", "skip", "replace"]); default("skip"),
    }
}

record! {
    /// Sealed values.
    pub SECRET "SecretSpec" {
        /// What the values are.
        "type": Shape::Word(&["opaque", "tls", "registry", "apiKeys"]); default("opaque"),
        /// The values by key: `{fromFile: ./FILE}` or `{fromEnv: VARIABLE}`, read by the CLI so that none stands in the manifest. Text is taken with a warning.
        "data": Shape::Map(&Shape::RawOr(&VALUE_FROM)); required(),
    }
}

record! {
    /// Values several apps share.
    pub CONFIG "ConfigSpec" {
        /// The values by key: text, or `{fromFile: ./FILE}` or `{fromEnv: VARIABLE}`, read by the CLI.
        "data": Shape::Map(&Shape::RawOr(&VALUE_FROM)); required(),
    }
}

record! {
    /// Where the CLI reads a value.
    pub VALUE_FROM "ValueFrom" [["fromFile"], ["fromEnv"]] {
        /// A text file beside the manifest. A Secret gets it without the last line end, which is no part of a password; keys and certificates in PEM keep theirs.
        "fromFile": Shape::Text,
        /// An environment variable.
        "fromEnv": Shape::Text,
    }
}
