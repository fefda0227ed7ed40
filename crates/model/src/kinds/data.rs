//! The fields of Secret and Config. Owns their descriptions and defaults.

use super::shape::{Shape, record};

record! {
    /// Encrypted values.
    pub SECRET "SecretSpec" {
        /// The type of the Secret.
        "type": Shape::Word(&["opaque", "tls", "registry", "apiKeys"]); default("opaque"),
        /// The values by key: `{fromFile: ./FILE}` or `{fromEnv: VARIABLE}`, read by the CLI so that no value appears in the manifest. A literal value is accepted with a warning.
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
        /// A text file, relative to the manifest. For a Secret the trailing newline is removed, except from PEM keys and certificates.
        "fromFile": Shape::Text,
        /// An environment variable.
        "fromEnv": Shape::Text,
    }
}
