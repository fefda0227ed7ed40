//! Creates sockets and looks up names for WASI 0.2. wasmtime's lookup has no place for another resolver.

use std::{net::IpAddr, sync::Arc};

use futures_util::{
    FutureExt,
    future::{BoxFuture, MaybeDone, maybe_done},
};
use wasmtime::{
    StoreContextMut,
    component::{Linker, Resource, ResourceType},
};
use wasmtime_wasi::{
    async_trait,
    p2::{
        TcpSocket, UdpSocket,
        bindings::sockets::{
            network::{ErrorCode, IpAddress, IpAddressFamily, Network},
            tcp::HostTcpSocket,
            tcp_create_socket,
        },
    },
    sockets::WasiSocketsCtxView,
};
use wasmtime_wasi_io::{
    poll::{Pollable, subscribe},
    streams::{DynInputStream, DynOutputStream},
};

use super::{SocketRefusal, no_delay::NextSocket, tcp_egress::LookupError};
use crate::capabilities::{filesystem::mounted::StreamKind, host_state::HostState, io::drop_resource::delete_resource};

type Store<'a> = StoreContextMut<'a, HostState>;
type Answer<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;

/// The resource `resolve-address-stream`.
struct Lookup(MaybeDone<BoxFuture<'static, Result<std::vec::IntoIter<IpAddr>, LookupError>>>);

#[async_trait]
impl Pollable for Lookup {
    async fn ready(&mut self) {
        (&mut self.0).await;
    }
}

pub(super) fn link(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    linker.instance("wasi:sockets/tcp-create-socket@0.2.12")?.func_wrap("create-tcp-socket", create_tcp_socket)?;
    linker.instance("wasi:sockets/udp-create-socket@0.2.12")?.func_wrap("create-udp-socket", create_udp_socket)?;
    let mut lookup = linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?;
    lookup.resource("resolve-address-stream", ResourceType::host::<Lookup>(), |mut store, dropped| {
        delete_resource::<Lookup>(store.data_mut().table(), dropped).map(drop)
    })?;
    lookup.func_wrap("resolve-addresses", resolve_addresses)?;
    lookup.func_wrap("[method]resolve-address-stream.resolve-next-address", next_address)?;
    lookup.func_wrap("[method]resolve-address-stream.subscribe", |mut store: Store<'_>, (lookup,): (Resource<Lookup>,)| {
        Ok((subscribe(store.data_mut().table(), lookup)?,))
    })
}

fn create_tcp_socket(mut store: Store<'_>, (family,): (IpAddressFamily,)) -> Answer<Resource<TcpSocket>> {
    let host = store.data_mut();
    let mut context = match host.sockets.admit_socket(&host.log) {
        Ok((context, _)) => context,
        Err(SocketRefusal::Denied) => return Ok((Err(ErrorCode::AccessDenied),)),
        Err(SocketRefusal::Limit) => return Ok((Err(ErrorCode::NewSocketLimit),)),
    };
    let mut sockets = WasiSocketsCtxView { ctx: &mut context, table: &mut host.table };
    let next = NextSocket::expect();
    match tcp_create_socket::Host::create_tcp_socket(&mut sockets, family) {
        Ok(socket) => {
            next.set_no_delay(|nanos| {
                let before = sockets.keep_alive_idle_time(Resource::new_borrow(socket.rep())).ok()?;
                sockets.set_keep_alive_idle_time(Resource::new_borrow(socket.rep()), nanos).ok().map(|()| before)
            });
            Ok((Ok(socket),))
        }
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

pub(super) fn finish_connect(
    host: &mut HostState,
    socket: Resource<TcpSocket>,
) -> Answer<(Resource<DynInputStream>, Resource<DynOutputStream>)> {
    let mut sockets = WasiSocketsCtxView { ctx: &mut host.sockets.active().context, table: &mut host.table };
    match sockets.finish_connect(Resource::new_borrow(socket.rep())) {
        Ok(streams) => {
            if let Ok(address) = sockets.remote_address(socket) {
                host.sockets.egress.connected(address.into(), &host.log);
            }
            if let Some(mounted) = &mut host.volume {
                mounted.streams.insert(streams.1.rep(), StreamKind::Socket);
            }
            Ok((Ok(streams),))
        }
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

fn create_udp_socket(mut store: Store<'_>, _: (IpAddressFamily,)) -> Answer<Resource<UdpSocket>> {
    let host = store.data_mut();
    host.sockets.deny_udp(&host.log);
    Ok((Err(ErrorCode::AccessDenied),))
}

fn resolve_addresses(mut store: Store<'_>, (_, name): (Resource<Network>, String)) -> Answer<Resource<Lookup>> {
    let host = store.data_mut();
    let denials = Arc::clone(&host.sockets.active().denials);
    let addresses = Arc::clone(&host.sockets.egress).resolve(name, denials, host.log.clone());
    let mut lookup = Lookup(maybe_done(addresses.map(|found| found.map(Vec::into_iter)).boxed()));
    match lookup.result() {
        Some(Err(error)) => Ok((Err(error_code(*error)),)),
        _ => Ok((Ok(host.table.push(lookup)?),)),
    }
}

fn next_address(mut store: Store<'_>, (lookup,): (Resource<Lookup>,)) -> Answer<Option<IpAddress>> {
    Ok((match store.data_mut().table().get_mut(&lookup)?.result() {
        None => Err(ErrorCode::WouldBlock),
        Some(Ok(addresses)) => Ok(addresses.next().map(IpAddress::from)),
        Some(Err(error)) => Err(error_code(*error)),
    },))
}

impl Lookup {
    /// None while the lookup runs.
    fn result(&mut self) -> Option<&mut Result<std::vec::IntoIter<IpAddr>, LookupError>> {
        (&mut self.0).now_or_never();
        std::pin::Pin::new(&mut self.0).output_mut()
    }
}

fn error_code(error: LookupError) -> ErrorCode {
    match error {
        LookupError::Denied => ErrorCode::AccessDenied,
        LookupError::InvalidName => ErrorCode::InvalidArgument,
        LookupError::Unresolvable => ErrorCode::NameUnresolvable,
        LookupError::Permanent => ErrorCode::PermanentResolverFailure,
        LookupError::Temporary => ErrorCode::TemporaryResolverFailure,
    }
}
