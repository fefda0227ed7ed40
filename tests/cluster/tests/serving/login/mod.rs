//! Logins with OpenID Connect: the exchange, CI jobs, people, and the dashboard proxy.

mod exchange;
mod fixture;
mod flood;
mod issuer;
mod jobs;
mod people;
mod rules;
