//! Everything that waits.

mod detached;
pub mod http;
mod operation;
mod sockets;
mod streams;

use crate::binding::Object;

pub fn install(host: &Object) {
    [operation::install, streams::install, http::install, sockets::install].iter().for_each(|install| install(host));
}
