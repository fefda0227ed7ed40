//! Creates sockets and looks up names for WASI 0.3. Its streams keep a connection open after their socket was dropped, so
//! they hold its permit too.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use tokio::sync::oneshot;
use wasmtime::{
    AsContextMut, StoreContextMut,
    component::{Access, Accessor, FutureConsumer, FutureReader, Linker, Resource, Source, StreamReader},
};
use wasmtime_wasi::{
    p3::bindings::sockets::{
        ip_name_lookup,
        types::{ErrorCode, HostTcpSocket, HostTcpSocketWithStore, IpAddress, IpAddressFamily, IpSocketAddress},
    },
    sockets::{TcpSocket, UdpSocket, WasiSockets, WasiSocketsCtxView},
};

use super::{
    ActiveSockets, SocketPermit, SocketRefusal,
    link_streams::{LinkConnection, StreamEnd},
    memory_socket::peer_of,
    no_delay::NextSocket,
    tcp_egress::LookupError,
};
use crate::{capabilities::host_state::HostState, listen::pipe};

type Store<'a> = StoreContextMut<'a, HostState>;

/// Replaces functions that wasmtime has linked.
pub(super) fn link(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let mut types = linker.instance("wasi:sockets/types@0.3.0")?;
    types.func_wrap("[static]tcp-socket.create", create_tcp_socket)?;
    types.func_wrap("[static]udp-socket.create", |mut store: Store<'_>, _: (IpAddressFamily,)| {
        let host = store.data_mut();
        host.sockets.deny_udp(&host.log);
        Ok((Err::<Resource<UdpSocket>, _>(ErrorCode::AccessDenied),))
    })?;
    types.func_wrap_concurrent("[method]tcp-socket.connect", |store, (socket, address): (Resource<TcpSocket>, IpSocketAddress)| {
        Box::pin(connect(store, socket, address))
    })?;
    types.func_wrap("[method]tcp-socket.send", |mut store: Store<'_>, (socket, data): (Resource<TcpSocket>, StreamReader<u8>)| {
        let permit = permit_of(&mut store, &socket);
        // The server of a link has its own gate.
        if let Some(output) = link_of(&mut store, &socket).map(LinkConnection::take_output) {
            let end = output.send(&mut store, data)?;
            return Ok((hold_until(store, end, permit)?,));
        }
        let data = match store.data().volume.as_ref().map(|mounted| mounted.volume().clone()) {
            Some(volume) => super::gated_send::gated(&mut store, data, volume)?,
            None => data,
        };
        let end = WasiSockets::send(Access::<_, WasiSockets>::new(store.as_context_mut(), view), socket, data)?;
        Ok((hold_until(store, end, permit)?,))
    })?;
    types.func_wrap("[method]tcp-socket.receive", |mut store: Store<'_>, (socket,): (Resource<TcpSocket>,)| {
        let permit = permit_of(&mut store, &socket);
        let (data, end) = match link_of(&mut store, &socket).map(LinkConnection::take_input) {
            Some(input) => input.receive(&mut store)?,
            None => WasiSockets::receive(Access::<_, WasiSockets>::new(store.as_context_mut(), view), socket)?,
        };
        Ok(((data, hold_until(store, end, permit)?),))
    })?;
    types.func_wrap("[method]tcp-socket.get-local-address", |store: Store<'_>, (socket,)| address(store, socket, true))?;
    types.func_wrap("[method]tcp-socket.get-remote-address", |store: Store<'_>, (socket,)| address(store, socket, false))?;
    linker.instance("wasi:sockets/ip-name-lookup@0.3.0")?.func_wrap_concurrent("resolve-addresses", |store, (name,): (String,)| {
        Box::pin(async move { Ok((resolve_addresses(store, name).await,)) })
    })
}

pub(super) fn view(host: &mut HostState) -> WasiSocketsCtxView<'_> {
    WasiSocketsCtxView { ctx: &mut host.sockets.active().context, table: &mut host.table }
}

fn create_tcp_socket(mut store: Store<'_>, (family,): (IpAddressFamily,)) -> wasmtime::Result<(Result<Resource<TcpSocket>, ErrorCode>,)> {
    let host = store.data_mut();
    let (mut context, permit) = match host.sockets.admit_socket(&host.log) {
        Ok(admitted) => admitted,
        Err(SocketRefusal::Denied) => return Ok((Err(ErrorCode::AccessDenied),)),
        Err(SocketRefusal::Limit) => return Ok((Err(ErrorCode::Other(Some("too many sockets are open".to_owned()))),)),
    };
    let mut sockets = WasiSocketsCtxView { ctx: &mut context, table: &mut host.table };
    let next = NextSocket::expect();
    match HostTcpSocket::create(&mut sockets, family) {
        Ok(socket) => {
            next.set_no_delay(|nanos| {
                let before = sockets.get_keep_alive_idle_time(Resource::new_borrow(socket.rep())).ok()?;
                sockets.set_keep_alive_idle_time(Resource::new_borrow(socket.rep()), nanos).ok().map(|()| before)
            });
            let ActiveSockets { permits, links, .. } = host.sockets.active();
            permits.retain(|_, permit| permit.strong_count() > 0);
            links.retain(|handle, _| *handle != socket.rep() && permits.contains_key(handle));
            permits.insert(socket.rep(), permit);
            Ok((Ok(socket),))
        }
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

async fn connect(
    store: &Accessor<HostState>,
    socket: Resource<TcpSocket>,
    address: IpSocketAddress,
) -> wasmtime::Result<(Result<(), ErrorCode>,)> {
    if let Some(connected) = store.with(|mut store| connect_to_link(store.data_mut(), &socket, address.into())) {
        return Ok((connected,));
    }
    let sockets = store.with_getter::<WasiSockets>(view);
    if let Err(error) = <WasiSockets as HostTcpSocketWithStore<HostState>>::connect(&sockets, socket, address).await {
        return Ok((Err(error.downcast()?),));
    }
    store.with(|mut store| {
        let host = store.data_mut();
        host.sockets.egress.connected(address.into(), &host.log);
    });
    Ok((Ok(()),))
}

/// `None` unless `remote` belongs to a link.
fn connect_to_link(host: &mut HostState, socket: &Resource<TcpSocket>, remote: SocketAddr) -> Option<Result<(), ErrorCode>> {
    if host.sockets.active().links.contains_key(&socket.rep()) {
        return Some(Err(ErrorCode::InvalidState));
    }
    let Some(server) = host.http.link_server(remote)? else { return Some(Err(ErrorCode::ConnectionRefused)) };
    let (host_end, end) = pipe::connection();
    host.sockets.active().links.insert(socket.rep(), LinkConnection::new(remote, end, server.serve(host_end)));
    Some(Ok(()))
}

fn link_of<'a>(store: &'a mut Store<'_>, socket: &Resource<TcpSocket>) -> Option<&'a mut LinkConnection> {
    store.data_mut().sockets.active().links.get_mut(&socket.rep())
}

fn address(mut store: Store<'_>, socket: Resource<TcpSocket>, is_local: bool) -> wasmtime::Result<(Result<IpSocketAddress, ErrorCode>,)> {
    let address = match link_of(&mut store, &socket).map(|link| link.remote) {
        Some(remote) => Ok(if is_local { peer_of(remote, socket.rep()) } else { remote }.into()),
        None if is_local => view(store.data_mut()).get_local_address(socket),
        None => view(store.data_mut()).get_remote_address(socket),
    };
    Ok((match address {
        Ok(address) => Ok(address),
        Err(error) => Err(error.downcast()?),
    },))
}

async fn resolve_addresses(store: &Accessor<HostState>, name: String) -> Result<Vec<IpAddress>, ip_name_lookup::ErrorCode> {
    let lookup = store.with(|mut store| {
        let host = store.data_mut();
        let denials = Arc::clone(&host.sockets.active().denials);
        Arc::clone(&host.sockets.egress).resolve(name, denials, host.log.clone())
    });
    lookup.await.map(|addresses| addresses.into_iter().map(IpAddress::from).collect()).map_err(|error| match error {
        LookupError::Denied => ip_name_lookup::ErrorCode::AccessDenied,
        LookupError::InvalidName => ip_name_lookup::ErrorCode::InvalidArgument,
        LookupError::Unresolvable => ip_name_lookup::ErrorCode::NameUnresolvable,
        LookupError::Permanent => ip_name_lookup::ErrorCode::PermanentResolverFailure,
        LookupError::Temporary => ip_name_lookup::ErrorCode::TemporaryResolverFailure,
    })
}

fn permit_of(store: &mut Store<'_>, socket: &Resource<TcpSocket>) -> Option<Arc<SocketPermit>> {
    store.data_mut().sockets.active().permits.get(&socket.rep()).and_then(Weak::upgrade)
}

/// Keeps `permit` until `end` resolves, and passes the result on to the guest.
fn hold_until(mut store: Store<'_>, end: StreamEnd, permit: Option<Arc<SocketPermit>>) -> wasmtime::Result<StreamEnd> {
    let (result, passed_on) = oneshot::channel();
    end.pipe(&mut store, PermitHolder(Some((permit, result))))?;
    FutureReader::new(&mut store, async move { wasmtime::error::Ok(passed_on.await.unwrap_or(Ok(()))) })
}

type ResultSender = oneshot::Sender<Result<(), ErrorCode>>;

struct PermitHolder(Option<(Option<Arc<SocketPermit>>, ResultSender)>);

impl FutureConsumer<HostState> for PermitHolder {
    type Item = Result<(), ErrorCode>;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: Store<'_>,
        mut source: Source<'_, Self::Item>,
        _: bool,
    ) -> Poll<wasmtime::Result<()>> {
        let mut result = None;
        source.read(store, &mut result)?;
        if let Some(result) = result
            && let Some((_permit, sender)) = self.0.take()
        {
            // The guest may have dropped its future.
            let _ = sender.send(result);
        }
        Poll::Ready(Ok(()))
    }
}
