//! Typed clients of the API: one method per endpoint, with a deadline on every call that is not a stream.
//!
//! Chooses the server, retries, and parses responses. Does not repeat a write that may have taken effect, unless the
//! server can detect the repetition.

mod cluster;
mod connection;
mod download;
mod error;
mod jobs;
mod lines;
mod lists;
mod local_server;
mod login;
mod node;
mod peer;
mod public_api;
pub(crate) mod query;
mod queues;
mod server_address;
mod servers;
mod stale_reads;
mod stores;
mod token;
mod upload;
mod volume_data;
mod volumes;
mod wait_reporter;
mod watch;

pub use self::{
    connection::{Body, ResponseBody, empty, full},
    download::{DIGEST_HEADER, Download},
    error::ClientError,
    lines::JsonLines,
    local_server::LocalServer,
    node::NodeClient,
    peer::{ProvenMessage, join, query_formation, query_standing},
    public_api::Client,
    query::{append, escape},
    server_address::Server,
    stale_reads::StaleAnswer,
    token::{InvalidToken, Token, TokenFuture, TokenSource},
    volume_data::VolumeData,
    watch::{Watch, WatchOutput},
};
