//! Names and TCP connections.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rquickjs::convert::List;
use wasip3::{
    sockets::{
        ip_name_lookup::{self, ErrorCode as LookupError},
        types::{ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress, TcpSocket},
    },
    wit_stream,
};

use super::{
    operation,
    streams::{self, Reader, Slot, Writer},
};
use crate::binding::{Fallible, Object, export};

const DENIED: &str = "EACCES: no `tcp://` rule in `egress.allow` of the component allows it";

pub fn install(host: &Object) {
    export!(host, addressFamily(text: String) { text.parse().map_or(0, |address: IpAddr| if address.is_ipv4() { 4 } else { 6 }) });
    export!(host, resolve(id: u32, name: String) { operation::start(id, resolve(name)) });
    export!(host, connect(id: u32, address: String, port: u16) { operation::start(id, connect(address.parse()?, port)) });
}

async fn resolve(name: String) -> Fallible<Vec<String>> {
    let found = ip_name_lookup::resolve_addresses(name).await.map_err(|error| match error {
        LookupError::AccessDenied => DENIED,
        LookupError::TemporaryResolverFailure => "EAI_AGAIN: the resolver does not answer",
        _ => "ENOTFOUND: the name has no address",
    })?;
    let text = |address| match address {
        IpAddress::Ipv4(parts) => Ipv4Addr::from(<[u8; 4]>::from(parts)).to_string(),
        IpAddress::Ipv6(parts) => Ipv6Addr::from(<[u16; 8]>::from(parts)).to_string(),
    };
    Ok(found.into_iter().map(text).collect())
}

async fn connect(address: IpAddr, port: u16) -> Fallible<List<(Slot<Reader>, Slot<Writer>)>> {
    let socket = TcpSocket::create(if address.is_ipv4() { IpAddressFamily::Ipv4 } else { IpAddressFamily::Ipv6 }).map_err(coded)?;
    let remote = match address {
        IpAddr::V4(four) => IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: four.octets().into() }),
        IpAddr::V6(six) => IpSocketAddress::Ipv6(Ipv6SocketAddress { port, address: six.segments().into(), flow_info: 0, scope_id: 0 }),
    };
    socket.connect(remote).await.map_err(coded)?;
    socket.set_keep_alive_enabled(true).map_err(coded)?;
    let ((incoming, received), (stream, outgoing)) = (socket.receive(), wit_stream::new());
    let sent = socket.send(outgoing);
    // The host counts the connection for as long as the socket exists.
    let socket = std::rc::Rc::new(socket);
    let shared = socket.clone();
    let outcome = async move {
        let _socket = shared;
        Ok(received.await.map_err(coded)?)
    };
    let finish = Box::pin(async move { drop((sent.await, socket)) });
    Ok(List((streams::reader(incoming, outcome), streams::slot(Writer { stream, finish }))))
}

fn coded(error: ErrorCode) -> String {
    let known = match error {
        ErrorCode::AccessDenied => DENIED,
        ErrorCode::Timeout => "ETIMEDOUT: connection timed out",
        ErrorCode::RemoteUnreachable => "EHOSTUNREACH: host is unreachable",
        ErrorCode::ConnectionRefused => "ECONNREFUSED: connection refused",
        ErrorCode::ConnectionBroken | ErrorCode::ConnectionReset | ErrorCode::ConnectionAborted => "ECONNRESET: connection reset by peer",
        ErrorCode::Other(Some(reason)) => return format!("EIO: {reason}"),
        other => return format!("EIO: {other}"),
    };
    known.to_owned()
}
