//! Details of HTTP and gRPC that several layers use.

pub(crate) mod expect_continue;
pub(crate) mod forwarded_headers;
pub(crate) mod grpc;
pub(crate) mod trailers_only;
