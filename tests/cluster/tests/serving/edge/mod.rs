//! The gateway as clients see it: TLS, policies, WebSockets and upstreams.

pub(crate) mod acme;
pub(crate) mod caches;
pub(crate) mod certificates;
pub(crate) mod exchanges;
pub(crate) mod https;
pub(crate) mod moved_routes;
pub(crate) mod policies;
pub(crate) mod privacy;
pub(crate) mod proxies;
pub(crate) mod tunnels;
pub(crate) mod upstream_proxy;
pub(crate) mod upstream_releases;
pub(crate) mod websockets;
