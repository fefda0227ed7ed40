//! The sockets of WASI 0.2 that exist only in memory: the listeners of a program with `listen`, their connections, and connections to
//! links. wasmtime's socket always holds a descriptor and its state is private, so each method is replaced by one that looks here first.

use std::{net::SocketAddr, task::Poll};

use wasmtime::{
    StoreContextMut,
    component::{Linker, LinkerInstance, Resource, ResourceType},
};
use wasmtime_wasi::p2::{
    SocketResult, TcpSocket,
    bindings::sockets::{
        network::{ErrorCode, IpAddressFamily, IpSocketAddress, Network},
        tcp::{HostTcpSocket, ShutdownType},
    },
};
use wasmtime_wasi_io::{
    poll::{DynPollable, subscribe},
    streams::{DynInputStream, DynOutputStream},
};

use super::{
    memory_socket::{Connected, MemorySocket, peer_of, with_port},
    wasi03::view,
};
use crate::{
    capabilities::{
        host_state::HostState,
        io::drop_resource::{AlwaysReady, replace_pollables},
    },
    listen::pipe::{self, GuestEnd},
};

type Store<'a> = StoreContextMut<'a, HostState>;
type Socket = Resource<TcpSocket>;
type Streams = (Resource<DynInputStream>, Resource<DynOutputStream>);
type Answer<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;

/// Replaces `method` by `$in_memory` for the sockets in memory.
macro_rules! replace {
    ($tcp:ident, $method:ident($($argument:ident: $kind:ty),*), |$socket:pat_param| $in_memory:expr) => {
        $tcp.func_wrap(&name(stringify!($method)), |mut store: Store<'_>, (this, $($argument,)*): (Socket, $($kind,)*)| {
            let host = store.data_mut();
            match host.sockets.active().memory.get_mut(&this.rep()) {
                Some($socket) => Ok(($in_memory,)),
                None => answer(view(host).$method(this, $($argument),*)),
            }
        })?
    };
}

/// An accepted connection keeps the value of an option, which has no effect. The others have a real socket as their handle.
macro_rules! replace_option {
    ($tcp:ident, $get:ident, $set:ident, $kind:ty) => {
        $tcp.func_wrap(&name(stringify!($get)), |mut store: Store<'_>, (this,): (Socket,)| match accepted(store.data_mut(), &this) {
            Some(connected) => Ok((Ok(connected.options.$get),)),
            None => answer(view(store.data_mut()).$get(this)),
        })?;
        $tcp.func_wrap(&name(stringify!($set)), |mut store: Store<'_>, (this, value): (Socket, $kind)| {
            let Some(connected) = accepted(store.data_mut(), &this) else { return answer(view(store.data_mut()).$set(this, value)) };
            connected.options.$get = value;
            Ok((Ok(()),))
        })?;
    };
}

/// The linker must allow shadowing.
pub(super) fn link(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let tcp = &mut linker.instance("wasi:sockets/tcp@0.2.12")?;
    tcp.func_wrap_async(&name("start_bind"), |store, arguments| Box::new(start_bind(store, arguments)))?;
    tcp.func_wrap_async(&name("start_listen"), |store, arguments| Box::new(start_listen(store, arguments)))?;
    tcp.func_wrap(&name("finish_listen"), finish_listen)?;
    tcp.func_wrap(&name("start_connect"), start_connect)?;
    tcp.func_wrap(&name("finish_connect"), finish_connect)?;
    tcp.func_wrap(&name("accept"), accept)?;
    tcp.func_wrap(&name("subscribe"), subscribe_socket)?;
    tcp.func_wrap(&name("is_listening"), |mut store: Store<'_>, (this,): (Socket,)| {
        Ok((matches!(store.data_mut().sockets.active().memory.get(&this.rep()), Some(MemorySocket::Listening(..))),))
    })?;
    tcp.func_wrap(&name("address_family"), |mut store: Store<'_>, (this,): (Socket,)| match accepted(store.data_mut(), &this) {
        Some(connected) => Ok((if connected.local.is_ipv4() { IpAddressFamily::Ipv4 } else { IpAddressFamily::Ipv6 },)),
        None => Ok((view(store.data_mut()).address_family(this)?,)),
    })?;
    replace!(tcp, finish_bind(), |_| Ok(()));
    replace!(tcp, set_listen_backlog_size(_size: u64), |_| Ok(()));
    replace!(tcp, local_address(), |socket| Ok(socket.local_address().into()));
    replace!(tcp, remote_address(), |socket| socket.connected().map(|connected| connected.remote.into()));
    replace!(tcp, shutdown(how: ShutdownType), |socket| socket.connected().map(|connected| connected.shut_down(how)));
    link_options(tcp)?;
    tcp.resource("tcp-socket", ResourceType::host::<TcpSocket>(), |mut store, dropped| {
        let host = store.data_mut();
        let is_accepted = accepted(host, &Socket::new_borrow(dropped)).is_some();
        host.sockets.active().memory.remove(&dropped);
        if is_accepted {
            return Ok(host.table.delete(Resource::<AlwaysReady>::new_own(dropped)).map(drop)?);
        }
        HostTcpSocket::drop(&mut view(host), Socket::new_own(dropped))
    })
}

fn link_options(tcp: &mut LinkerInstance<'_, HostState>) -> wasmtime::Result<()> {
    replace_option!(tcp, keep_alive_enabled, set_keep_alive_enabled, bool);
    replace_option!(tcp, keep_alive_idle_time, set_keep_alive_idle_time, u64);
    replace_option!(tcp, keep_alive_interval, set_keep_alive_interval, u64);
    replace_option!(tcp, keep_alive_count, set_keep_alive_count, u32);
    replace_option!(tcp, hop_limit, set_hop_limit, u8);
    replace_option!(tcp, receive_buffer_size, set_receive_buffer_size, u64);
    replace_option!(tcp, send_buffer_size, set_send_buffer_size, u64);
    Ok(())
}

fn name(method: &str) -> String {
    format!("[method]tcp-socket.{}", method.replace('_', "-"))
}

fn answer<T>(result: SocketResult<T>) -> Answer<T> {
    Ok((match result {
        Ok(value) => Ok(value),
        Err(error) => Err(error.downcast()?),
    },))
}

fn accepted<'a>(host: &'a mut HostState, socket: &Socket) -> Option<&'a mut Connected> {
    host.sockets.active().memory.get_mut(&socket.rep())?.connected().ok().filter(|connected| connected.link.is_none())
}

/// A program with `listen` may bind any address, because none of them exists outside its sandbox.
async fn start_bind(mut store: Store<'_>, (this, network, address): (Socket, Resource<Network>, IpSocketAddress)) -> Answer<()> {
    let host = store.data_mut();
    if host.sockets.active().memory.contains_key(&this.rep()) {
        return Ok((Err(ErrorCode::InvalidState),));
    }
    if host.sockets.port.is_none() {
        return answer(view(host).start_bind(this, network, address).await);
    }
    host.sockets.active().memory.insert(this.rep(), MemorySocket::Bound(with_port(address.into(), this.rep())));
    Ok((Ok(()),))
}

async fn start_listen(mut store: Store<'_>, (this,): (Socket,)) -> Answer<()> {
    let host = store.data_mut();
    match host.sockets.active().memory.get(&this.rep()) {
        Some(MemorySocket::Bound(_)) => Ok((Ok(()),)),
        Some(_) => Ok((Err(ErrorCode::InvalidState),)),
        None => answer(view(host).start_listen(this).await),
    }
}

/// Until now the socket was always ready, because a guest may wait between the two phases.
fn finish_listen(mut store: Store<'_>, (this,): (Socket,)) -> Answer<()> {
    let host = store.data_mut();
    let port = host.sockets.port.clone();
    let Some((socket, port)) = host.sockets.active().memory.get_mut(&this.rep()).zip(port) else {
        return answer(view(host).finish_listen(this));
    };
    let MemorySocket::Bound(address) = *socket else { return Ok((Err(ErrorCode::NotInProgress),)) };
    let listener = port.listen(address.port());
    *socket = MemorySocket::Listening(address, listener.clone());
    if address.port() != port.number {
        let text =
            || format!("E0319: the program listens on port {}, which gets no requests; `listen.port` is {}", address.port(), port.number);
        host.sockets.active().denials.log(&host.log, text);
    }
    replace_pollables(&mut host.table, &this, || listener.clone())?;
    Ok((Ok(()),))
}

fn accept(mut store: Store<'_>, (this,): (Socket,)) -> Answer<(Socket, Resource<DynInputStream>, Resource<DynOutputStream>)> {
    let host = store.data_mut();
    let Some(MemorySocket::Listening(local, listener)) = host.sockets.active().memory.get(&this.rep()) else {
        return Ok((Err(ErrorCode::InvalidState),));
    };
    let (local, end) = match listener.accept() {
        Poll::Ready(Some(end)) => (*local, end),
        // As on Linux after `shutdown`. wasi-libc aborts at `invalid-state`.
        Poll::Ready(None) => return Ok((Err(ErrorCode::InvalidArgument),)),
        Poll::Pending => return Ok((Err(ErrorCode::WouldBlock),)),
    };
    let socket = Socket::new_own(host.table.push(AlwaysReady)?.rep());
    let connected = Connected::new(local, peer_of(local, socket.rep()), &end, None);
    host.sockets.active().memory.insert(socket.rep(), MemorySocket::Connected(Box::new(connected)));
    let (input, output) = push_streams(host, end)?;
    host.charge_retained_if_due();
    Ok((Ok((socket, input, output)),))
}

fn push_streams(host: &mut HostState, end: GuestEnd) -> wasmtime::Result<Streams> {
    Ok((host.table.push::<DynInputStream>(Box::new(end.input))?, host.table.push::<DynOutputStream>(Box::new(end.output))?))
}

fn start_connect(mut store: Store<'_>, (this, network, address): (Socket, Resource<Network>, IpSocketAddress)) -> Answer<()> {
    let host = store.data_mut();
    let memory = &mut host.sockets.active().memory;
    if matches!(memory.get(&this.rep()), Some(MemorySocket::Listening(..) | MemorySocket::Connected(_))) {
        return Ok((Err(ErrorCode::InvalidState),));
    }
    // The node chooses the local address of an outgoing connection.
    memory.remove(&this.rep());
    let remote = SocketAddr::from(address);
    let server = match host.http.link_server(remote) {
        None => return answer(view(host).start_connect(this, network, address)),
        Some(None) => return Ok((Err(ErrorCode::ConnectionRefused),)),
        Some(Some(server)) => server,
    };
    let (host_end, end) = pipe::connection();
    let task = server.serve(host_end);
    let mut connected = Connected::new(peer_of(remote, this.rep()), remote, &end, Some(task));
    connected.unfinished = Some(end);
    host.sockets.active().memory.insert(this.rep(), MemorySocket::Connected(Box::new(connected)));
    Ok((Ok(()),))
}

fn finish_connect(mut store: Store<'_>, (this,): (Socket,)) -> Answer<Streams> {
    let host = store.data_mut();
    let Some(socket) = host.sockets.active().memory.get_mut(&this.rep()) else { return super::wasi02::finish_connect(host, this) };
    match socket.connected().ok().and_then(|connected| connected.unfinished.take()) {
        Some(end) => Ok((Ok(push_streams(host, end)?),)),
        None => Ok((Err(ErrorCode::NotInProgress),)),
    }
}

fn subscribe_socket(mut store: Store<'_>, (this,): (Socket,)) -> wasmtime::Result<(Resource<DynPollable>,)> {
    let host = store.data_mut();
    let pollable = match host.sockets.active().memory.get(&this.rep()) {
        Some(MemorySocket::Listening(_, listener)) => {
            let listener = host.table.push(listener.clone())?;
            subscribe(&mut host.table, listener)
        }
        Some(MemorySocket::Connected(_)) => {
            let ready = host.table.push(AlwaysReady)?;
            subscribe(&mut host.table, ready)
        }
        Some(MemorySocket::Bound(_)) | None => view(host).subscribe(this),
    };
    Ok((pollable?,))
}
