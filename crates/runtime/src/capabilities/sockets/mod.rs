//! `wasi:sockets`: outgoing TCP connections within the `tcp` egress rules. Listeners and connections to links exist only
//! in [`memory`], and UDP is denied. Linked for every component, because every language runtime imports it.

mod gated_send;
mod link_streams;
pub(super) mod linker;
mod memory;
mod memory_socket;
mod no_delay;
mod tcp_egress;
mod wasi02;
mod wasi03;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime_wasi::{
    WasiCtxBuilder,
    sockets::{SocketAddrUse, WasiSocketsCtx},
};

pub(super) use self::tcp_egress::TcpEgress;
use self::{link_streams::LinkConnection, memory_socket::MemorySocket};
use super::denial_log::DenialLog;
use crate::{
    limits,
    listen::{limits::CONNECTION_RETAINED_BYTES, port::Port},
    logs::SandboxLog,
};

/// The sockets of one sandbox. Allocates at first use.
pub(super) struct Sockets {
    egress: Arc<TcpEgress>,
    /// Set with `listen`.
    pub(super) port: Option<Arc<Port>>,
    active: Option<Box<ActiveSockets>>,
}

struct ActiveSockets {
    /// For calls on existing sockets, which have their own permissions. Denies everything.
    context: WasiSocketsCtx,
    slots: Arc<Semaphore>,
    denials: Arc<DenialLog>,
    /// Of the sockets of WASI 0.3 by handle, for their streams.
    permits: HashMap<u32, Weak<SocketPermit>>,
    /// The sockets of WASI 0.2 that exist only in memory, by handle.
    memory: HashMap<u32, MemorySocket>,
    /// The sockets of WASI 0.3 that are connected to links, by handle.
    links: HashMap<u32, LinkConnection>,
}

/// Counts an open socket for its sandbox, its component and the node.
struct SocketPermit {
    _permits: (OwnedSemaphorePermit, [OwnedSemaphorePermit; 2]),
}

/// Why a guest gets no socket.
enum SocketRefusal {
    Denied,
    Limit,
}

impl Sockets {
    pub(super) fn new(egress: &Arc<TcpEgress>) -> Self {
        Self { egress: Arc::clone(egress), port: None, active: None }
    }

    /// Host memory for open sockets.
    pub(super) fn retained_bytes(&self) -> usize {
        let Some(active) = &self.active else { return 0 };
        let open = limits::SOCKETS_OF_SANDBOX_MAX - active.slots.available_permits();
        open * limits::SOCKET_RETAINED_BYTES + active.memory.len() * CONNECTION_RETAINED_BYTES
    }

    fn active(&mut self) -> &mut ActiveSockets {
        self.active.get_or_insert_with(|| {
            let slots = Arc::new(Semaphore::new(limits::SOCKETS_OF_SANDBOX_MAX));
            let (permits, memory, links) = Default::default();
            Box::new(ActiveSockets { context: WasiSocketsCtx::default(), slots, denials: Arc::default(), permits, memory, links })
        })
    }

    /// The context in which one TCP socket is created. The socket keeps the check of its context, and the check keeps
    /// the permit, so the permit ends with the socket.
    fn admit_socket(&mut self, log: &SandboxLog) -> Result<(WasiSocketsCtx, Weak<SocketPermit>), SocketRefusal> {
        let egress = Arc::clone(&self.egress);
        let has_use = self.port.is_some() || egress.has_destinations();
        let ActiveSockets { slots, denials, .. } = self.active();
        if !has_use {
            egress.deny(denials, log, "a TCP socket", "HOST");
            return Err(SocketRefusal::Denied);
        }
        let Some(permits) = Arc::clone(slots).try_acquire_owned().ok().and_then(|own| Some((own, egress.try_reserve()?))) else {
            denials.log(log, || {
                let most = format!("{} per sandbox, {} per component", limits::SOCKETS_OF_SANDBOX_MAX, egress.connections_max());
                format!("E0312: a TCP socket denied: too many connections are open (at most {most})")
            });
            return Err(SocketRefusal::Limit);
        };
        let permit = Arc::new(SocketPermit { _permits: permits });
        let weak = Arc::downgrade(&permit);
        let denials = Arc::clone(denials);
        let log = log.clone();
        let mut builder = WasiCtxBuilder::new();
        builder.allow_tcp(true).socket_addr_check(move |address, purpose| {
            let _ = &permit;
            match purpose {
                SocketAddrUse::TcpConnect => Box::pin(egress.may_connect(address, Arc::clone(&denials), log.clone())),
                // Every connection asks for this bind first.
                SocketAddrUse::TcpBind if address.ip().is_unspecified() && address.port() == 0 => Box::pin(async { true }),
                _ => {
                    denials.log(&log, || format!("E0313: binding or listening on {address} denied: the component has no `listen`"));
                    Box::pin(async { false })
                }
            }
        });
        Ok((builder.build().sockets().clone(), weak))
    }

    fn deny_udp(&mut self, log: &SandboxLog) {
        self.active().denials.log(log, || "E0313: a UDP socket denied: no rule can allow UDP".to_owned());
    }
}
