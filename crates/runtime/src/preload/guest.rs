//! Calls the exports with which a guest runs its top level and shows its memory. Trusts nothing that they return.

use std::future::poll_fn;

use inspect::image::{MEMORY_FUNCTION, PAGE_BYTES, PREPARE_FUNCTION};
use wasmtime::{
    Store,
    component::{Accessor, Instance, WasmList},
};

use super::{
    limits::{CLEANUP_TURN, CLEANUP_TURNS_MAX, IMAGE_BYTES_MAX, TASKS_END_WITHIN},
    obstacle::Obstacle,
};
use crate::capabilities::host_state::HostState;

/// The pages of a guest, or why they cannot become an image.
pub(super) type Captured = Result<Vec<WasmList<u8>>, Obstacle>;

/// Runs the top level of a guest whose memory is limited to `limit_bytes`.
///
/// # Errors
/// The guest trapped or exited.
pub(super) async fn capture(store: &mut Store<HostState>, instance: Instance, limit_bytes: u64) -> wasmtime::Result<Captured> {
    let prepare = instance.get_typed_func::<(), (Result<(), String>,)>(&mut *store, PREPARE_FUNCTION);
    let memory = instance.get_typed_func::<(u32,), (WasmList<u8>,)>(&mut *store, MEMORY_FUNCTION);
    let (Ok(prepare), Ok(memory)) = (prepare, memory) else { return Ok(Err(Obstacle::Malformed)) };
    if let (Err(reason),) = prepare.call_async(&mut *store, ()).await? {
        return Ok(Err(Obstacle::declined(&store.data().log().redact(&reason))));
    }
    if let Some(obstacle) = state_outside_memory(store).await? {
        return Ok(Err(obstacle));
    }
    // Page by page: a higher limit for one call would also apply to the calls that the guest makes. A page is only a reference, and all
    // are read when the guest has stopped.
    let mut pages = Vec::new();
    for number in (0_u32..).take(IMAGE_BYTES_MAX / PAGE_BYTES + 1) {
        let (page,) = memory.call_async(&mut *store, (number,)).await?;
        match page.len() {
            0 if !pages.is_empty() => return Ok(Ok(pages)),
            PAGE_BYTES if u64::from(number) < limit_bytes / PAGE_BYTES as u64 => pages.push(page),
            _ => return Ok(Err(Obstacle::Malformed)),
        }
    }
    Ok(Err(Obstacle::TooLarge))
}

/// What the memory refers to, and another sandbox would not have.
async fn state_outside_memory(store: &mut Store<HostState>) -> wasmtime::Result<Option<Obstacle>> {
    if !finish_tasks(store).await? {
        return Ok(Some(Obstacle::RunningTask));
    }
    for _ in 0..CLEANUP_TURNS_MAX {
        if store.concurrent_resource_table().is_none_or(|table| table.is_empty()) {
            break;
        }
        store.run_concurrent(async |_: &Accessor<HostState>| tokio::time::sleep(CLEANUP_TURN).await).await?;
    }
    let has_handles = store.data().has_resources() || store.concurrent_resource_table().is_some_and(|table| !table.is_empty());
    Ok(has_handles.then_some(Obstacle::OpenHandle))
}

/// Runs the tasks that a WASI 0.3 guest has left, for a limited time. Returns whether all have ended.
pub(super) async fn finish_tasks(store: &mut Store<HostState>) -> wasmtime::Result<bool> {
    let tasks_end = async |accessor: &Accessor<HostState>| {
        tokio::time::timeout(TASKS_END_WITHIN, poll_fn(|context| accessor.poll_no_interesting_tasks(context))).await.is_ok()
    };
    Ok(store.concurrent_resource_table().is_none() || store.run_concurrent(tasks_end).await?)
}
