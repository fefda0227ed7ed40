//! The fields of Secret and Config. Owns their descriptions and defaults.

use super::shape::{Shape, record};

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
