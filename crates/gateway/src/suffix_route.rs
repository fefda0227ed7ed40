//! The route of a client's request whose path adds a suffix to the path of a middleware. Pure.

use std::sync::Arc;

use http::Request;

use crate::{
    normalize,
    policy::guard::{self, Access},
    request::HostAndPath,
    table::{Route, RoutingTable},
};

/// The route of that middleware, or else `matched`. A WebSocket cannot pass a middleware.
pub(crate) fn of<'a, B>(table: &'a RoutingTable, matched: &'a Arc<Route>, address: &HostAndPath, request: &Request<B>) -> &'a Arc<Route> {
    let is_socket = address.is_socket || normalize::is_websocket(request);
    guard::through_middleware(table, matched, Access { is_socket, ..address.access(request) })
}
