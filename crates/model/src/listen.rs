//! `listen`: a program that serves HTTP on its own port, as in a container. See docs/design/listening.md.

use crate::{
    kinds::shape::{Shape, record},
    upstream::Protocol,
};

record! {
    /// The port on which a command-line program serves HTTP. The port exists only inside the sandbox.
    pub LISTEN "Listen" as Listen {
        /// The port that the program listens on. The program also gets it as the variable `PORT`.
        "port": Shape::Integer { min: 1, max: u16::MAX as u64 }; required() => port: u16,
        /// The protocol of the program. gRPC needs `http2`. WebSockets use HTTP/1.1 in both cases.
        "protocol": Shape::Word(&["http1", "http2"]); default("http1") => #[serde(default)] protocol: Protocol,
    }
}

/// The variable that tells a program its port.
pub const PORT_VARIABLE: &str = "PORT";
