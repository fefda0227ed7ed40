//! The parameters of a request for a reused sandbox.

use std::{sync::Arc, time::Duration};

use crate::request::{Scheme, Trace};

pub(crate) struct RequestParams {
    pub(crate) request_id: Arc<str>,
    pub(crate) scheme: Scheme,
    pub(crate) ordinal: u32,
    /// Time limit for the start of the response.
    pub(crate) limit: Duration,
    /// How much of the queue timeout the request has used before.
    pub(crate) waited: Duration,
    /// The request is a health check.
    pub(crate) is_check: bool,
    /// The trace of the request.
    pub(crate) trace: Option<Trace>,
}
