//! `health`: how the instances of a component are checked. Must never send a request.

use crate::{
    kinds::shape::{Shape, record, record_of},
    quantity::Millis,
};

record! {
    /// How instances are checked.
    pub HEALTH "Health" as Health {
        /// An HTTP health check. An unhealthy instance gets no requests until a check succeeds again.
        "http": record_of!(HEALTH_HTTP); required() => http: HttpCheck,
    }
}

record! {
    /// A `GET` that a healthy instance answers with a 2xx status.
    pub HEALTH_HTTP "HealthHttp" as HttpCheck {
        /// Its path: `/health`.
        "path": Shape::Text; required() => path: String,
        /// Time between two checks.
        "interval": Shape::Duration; default("1s") => interval: Millis,
        /// The timeout for the response headers.
        "timeout": Shape::Duration; default("1s") => timeout: Millis,
        /// Consecutive failed checks after which the instance is unhealthy.
        "unhealthyAfter": Shape::AT_LEAST_ONE; default("3") => unhealthy_after: u32,
    }
}
