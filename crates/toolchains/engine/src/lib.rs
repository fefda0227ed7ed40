//! The JavaScript engine of `shoal componentize`: QuickJS as a component of WASI 0.3, with the functions that need the host or compiled code.
//! It knows no API of Node.js: those are in ../javascript/runtime, whose `host.ts` describes each function.

mod allocator;
mod binding;
mod compression;
mod crypto;
mod interpreter;
mod io;
mod mounts;
mod preload;
mod sampling;
mod snapshot;
mod sqlite;
mod system;
mod text;

use wasip3::http::types::{ErrorCode, Request, Response};

struct Engine;

impl wasip3::exports::http::handler::Guest for Engine {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        io::http::serve(request).await
    }
}

impl wasip3::exports::cli::run::Guest for Engine {
    /// The runtime exits when the program has nothing left to wait for.
    async fn run() -> Result<(), ()> {
        interpreter::call("run", ());
        std::future::pending().await
    }
}

wasip3::http::service::export!(Engine);
wasip3::cli::command::export!(Engine);
