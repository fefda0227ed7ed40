//! One attempt to preload a program: runs its top level in an ordinary sandbox, and builds the image.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::{sync::oneshot, time::Instant};
use wasmtime::component::Instance;

use super::{
    guest::{self, Captured},
    image::Image,
    limits::BUILD_COPIES,
    obstacle::Obstacle,
    state::{AttemptEnd, Preload},
};
use crate::{
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    handler::HandlerInstance,
    lifecycle::start_record::StartRecord,
    logs::SandboxLog,
    meter::CpuMeter,
    node_memory::image_charge::ImageCharge,
    program::Program,
    reuse::{self, policy::SandboxMode},
    sandbox::Sandbox,
};

/// A sandbox whose top level has run.
struct Prepared {
    sandbox: Sandbox,
    instance: HandlerInstance,
    memory: Captured,
    can_serve: bool,
}

/// Runs an attempt with the memory and the CPU share of the instance `ordinal`, and records its result.
pub(super) async fn run(program: Arc<Program>, preload: Arc<Preload>, ordinal: u32, end: AttemptEnd) {
    let result = make_image(&program, &preload, ordinal).await;
    if program.shared.ending.is_cancelled() {
        return;
    }
    program
        .reuse
        .keep_one_warm(result.as_ref().is_err_and(|obstacle| !matches!(obstacle, Obstacle::FailedCall | Obstacle::Unreachable(_))));
    match result {
        Ok((image, took)) => {
            program.metrics.count(&program.metrics.preloads);
            preload.succeed(image, took);
            program.shared.images.evict_beyond(program.shared.images.count_max);
        }
        Err(obstacle) => {
            program.metrics.count(&program.metrics.preload_failures);
            preload.fail(obstacle.clone());
            if let Obstacle::Failed(error @ (SandboxError::Timeout { .. } | SandboxError::CpuTime { .. })) = obstacle
                && !program.has_image()
            {
                end.send_replace(Some(error));
            }
        }
    }
}

/// Returns the image, and how long the top level took.
async fn make_image(program: &Arc<Program>, preload: &Arc<Preload>, ordinal: u32) -> Result<(Image, Duration), Obstacle> {
    let log = SandboxLog::new(program.log(), None);
    log.begin_start_record();
    let (meter, begin) = (program.meter(&log), Instant::now());
    let prepared = program.shared.ending.run_until_cancelled(run_top_level(program, preload, ordinal, &meter)).await;
    let mut prepared = prepared.ok_or(SandboxError::Ended { reason: "the node stopped it" })??;
    let took = begin.elapsed();
    if let Some(outage) = outage(&log.start_record(), &prepared) {
        prepared.memory = Err(outage);
        prepared.can_serve &= !program.has_image();
    }
    let _turn = if prepared.memory.is_ok() { Some(program.shared.images.build_turn.lock().await) } else { None };
    let (program, preload) = (Arc::clone(program), Arc::clone(preload));
    let build = move || {
        let image = build_image(&program, &preload, &prepared);
        if image.is_err() && prepared.can_serve {
            // It serves, so that the side effects of the top level are not repeated.
            meter.begin_request();
            reuse::adopt(&program, ordinal, prepared.sandbox, prepared.instance, meter);
        }
        image
    };
    Ok((tokio::task::spawn_blocking(build).await.map_err(|_| Obstacle::BuildFailed)??, took))
}

/// After an outage the program may have fallen back to a default, which an image or a sandbox that is kept warm would preserve.
fn outage(record: &StartRecord, prepared: &Prepared) -> Option<Obstacle> {
    if record.has_failed_http_call || (record.unanswered_http_calls > 0 && prepared.memory.is_ok()) {
        return Some(Obstacle::FailedCall);
    }
    // An open socket may still be connecting, and prevents an image anyway.
    let destination = record.unreachable().filter(|_| !prepared.sandbox.store.data().has_sockets())?;
    Some(Obstacle::Unreachable(prepared.sandbox.store.data().log().redact(destination)))
}

async fn run_top_level(program: &Arc<Program>, preload: &Preload, ordinal: u32, meter: &Arc<CpuMeter>) -> Result<Prepared, SandboxError> {
    let reserved = program.memory_budget.reserve_spare(ordinal, &program.metrics).await?;
    let mut sandbox = program.create_sandbox(reserved, meter.log().clone())?;
    sandbox.store.data_mut().memory.set_starting(true);
    let (linked, (sender, prepared)) = (preload.component.plain.clone(), oneshot::channel());
    let limit_bytes = program.memory_budget.tenant.limit_bytes;
    let (mode, has_port) = (program.reuse.policy.mode, preload.component.has_port);
    let work = async move {
        let ran = async {
            let (exports, instance) = sandbox.instantiate_with_exports(&linked, has_port).await?;
            let holding = sandbox.store.data().memory.holding();
            let captured = holding.unless_revoked(pin!(capture(&mut sandbox, exports, limit_bytes, mode))).await;
            captured.map_err(wasmtime::Error::from).flatten().map(|captured| (instance, captured)).map_err(|error| sandbox.failure(&error))
        };
        let ran: Result<_, SandboxError> = ran.await;
        GuestExit::from(ran.map(|(instance, (memory, can_serve))| {
            sandbox.store.data_mut().memory.set_starting(false);
            if let Some(unused) = sandbox.store.data().memory.unused_reservation() {
                unused.release();
            }
            let _ = sender.send(Prepared { sandbox, instance, memory, can_serve });
        }))
    };
    let guest = GuestTask::new(work, Arc::clone(meter), program.share(), ordinal);
    tokio::time::timeout(program.timeout, guest).await.map_err(|_| SandboxError::Timeout { after: program.timeout })??;
    Ok(prepared.await.expect("a guest that succeeded has sent its sandbox"))
}

/// Also returns whether the sandbox can serve. Only a shared sandbox runs between requests: in any other, remaining tasks would stand still
/// with their locks and timeouts.
async fn capture(sandbox: &mut Sandbox, exports: Instance, limit_bytes: u64, mode: SandboxMode) -> wasmtime::Result<(Captured, bool)> {
    let memory = guest::capture(&mut sandbox.store, exports, limit_bytes).await?;
    let can_serve = memory.is_ok() || mode == SandboxMode::Concurrent || guest::finish_tasks(&mut sandbox.store).await?;
    Ok((memory, can_serve))
}

/// Blocks.
fn build_image(program: &Program, preload: &Preload, prepared: &Prepared) -> Result<Image, Obstacle> {
    let pages = prepared.memory.as_ref().map_err(Obstacle::clone)?;
    let pages: Vec<&[u8]> = pages.iter().map(|page| page.as_le_slice(&prepared.sandbox.store)).collect();
    let bytes = (pages.len() * inspect::image::PAGE_BYTES) as u64;
    let charge = ImageCharge::take(&program.shared.memory, BUILD_COPIES * bytes).ok_or(Obstacle::NodeFull)?;
    let handler = preload.component.with_memory(&pages)?;
    Ok(Image::new(handler, charge.into_built(bytes), Arc::clone(&program.metrics)))
}
