//! Logins with OpenID Connect: obtains an ID token for a CI [`job`] or a [`person`], and exchanges it for an API token.
//!
//! An API token is replaced only when a server rejects it. A person's refresh token is also used earlier, so that it does not expire.

pub(crate) mod job;
mod login_file;
pub(crate) mod person;
mod provider;
pub(crate) mod renewal;
