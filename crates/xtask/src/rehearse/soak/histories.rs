//! Fills the bounded histories of the cluster state. The scenes alone would need hours, so the data would differ between the windows.

use std::thread;

use anyhow::Result;

use crate::rehearse::{raft_group, shell::Shell};

/// The state keeps this many audit entries, and this many responses to requests with an idempotency key.
const REQUESTS: usize = 10_000;

/// The state keeps 30,000 changes for watches.
const CHANGES_PER_REQUEST: usize = 3;

const CLIENTS: usize = 4;

pub fn fill(shell: &Shell) -> Result<()> {
    println!("filling the audit log and the caches with {REQUESTS} requests");
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || change_configs(shell, client))).collect();
        clients.into_iter().try_for_each(|client| client.join().expect("a client does not panic"))
    })
}

/// Each client has its own Configs, so that no request conflicts with another.
fn change_configs(shell: &Shell, client: usize) -> Result<()> {
    let manifest = || raft_group::configs(CHANGES_PER_REQUEST, 0).replace("filler", &format!("history-{client}"));
    (0..REQUESTS / CLIENTS).try_for_each(|_| shell.apply(&manifest()))
}
