//! Logins with OpenID Connect: obtains an ID token for a CI [`job`] or a [`person`], and exchanges it for an API token.
//!
//! A login is renewed only when a server rejects its API token, so commands do not contact the provider until then.

pub(crate) mod job;
mod login_file;
pub(crate) mod person;
mod provider;
pub(crate) mod renewal;
