//! The rows of `wasmtime serve` and nginx, each on servers that run only for it.

use anyhow::Result;

use super::{
    load::{self, HELLO, Sample},
    proxy::{self, ANSWER, Proxy},
    row::{Guests, Program, Row, Work},
    wasmtime::{Baseline, REUSE, find_wasmtime},
};

/// With its defaults. It has no links, so a call is a request to a second server, whose time counts too.
pub fn wasmtime(row: Row, guests: &Guests, seconds: u64) -> Result<Sample> {
    let (hello, calls) = guests.of(row.language);
    let program = find_wasmtime()?;
    // The guest that calls imports `wasi:keyvalue`.
    let serve = |guest| Baseline::wasmtime(&program, guest, if guest == calls { &["-S", "keyvalue"] } else { &[] });
    let callee = if row.work == Work::ReusedHello { Baseline::wasmtime(&program, hello, &REUSE)? } else { serve(hello)? };
    if row.program == Program::ProxiedWasmtime {
        let directory = tempfile::tempdir()?;
        let (front, address) = proxy::in_front_of(directory.path(), &callee.address)?;
        return load::get(&[front.id(), callee.process.id()], &address, "localhost", "/", HELLO, seconds);
    }
    if row.work != Work::RemoteLink {
        return load::get(&[callee.process.id()], &callee.address, "localhost", "/", HELLO, seconds);
    }
    let caller = serve(calls)?;
    let path = format!("/call/{}", callee.address);
    load::get(&[caller.process.id(), callee.process.id()], &caller.address, "localhost", &path, HELLO, seconds)
}

pub fn nginx(seconds: u64) -> Result<Sample> {
    let directory = tempfile::tempdir()?;
    let proxy = Proxy::start(directory.path())?;
    load::get(&[proxy.front.id()], &proxy.address, "localhost", "/", &format!("{ANSWER}\n"), seconds)
}
