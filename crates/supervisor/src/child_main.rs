//! Common code of the long-lived children: the runtime, and SIGTERM as the stop signal.

use std::{future::Future, io, os::unix::net::UnixStream, thread};

use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
    process::{Signal, getpid, kill_process},
};

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{heap, limits::ORPHAN_LIFE_MAX, watchdog};

/// Runs `work` on a runtime with threads named `threads`. SIGTERM cancels its token, and heartbeats go to `heartbeats`.
///
/// # Errors
/// The runtime or the signal handler cannot be created, or `work` fails.
pub fn run<F, E>(threads: &str, heartbeats: UnixStream, work: impl FnOnce(CancellationToken) -> F) -> anyhow::Result<()>
where
    F: Future<Output = Result<(), E>>,
    E: Into<anyhow::Error>,
{
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name(threads).build()?;
    let worked = runtime.block_on(async {
        let stop = CancellationToken::new();
        let mut term = signal(SignalKind::terminate())?;
        let cancelled = stop.clone();
        let _signals = AbortOnDropHandle::new(tokio::spawn(async move {
            term.recv().await;
            cancelled.cancel();
        }));
        let _heartbeats = AbortOnDropHandle::new(tokio::spawn(watchdog::send_heartbeats(heartbeats)));
        let _trim = AbortOnDropHandle::new(tokio::spawn(heap::trim()));
        work(stop).await.map_err(Into::into)
    });
    // A blocking thread, such as a log query, must not keep the process alive.
    runtime.shutdown_background();
    worked
}

/// Kills this process when it still runs `ORPHAN_LIFE_MAX` after the supervisor has closed its end of `link`, so
/// that no orphan keeps the node's sockets and locks. Normally the process drains and exits earlier.
///
/// # Errors
/// The socket cannot be duplicated, or the thread not be started.
pub fn kill_when_orphaned(link: &UnixStream) -> io::Result<()> {
    let link = link.try_clone()?;
    let watch = move || {
        if let Err(error) = wait_for_hangup(&link) {
            return tracing::error!(error = %error, "cannot watch the supervisor");
        }
        thread::sleep(ORPHAN_LIFE_MAX);
        tracing::error!(
            waited.seconds = ORPHAN_LIFE_MAX.as_secs(),
            "the supervisor is gone and this process did not exit in time; it kills itself"
        );
        // No other part of the process is reliable now.
        let _ = kill_process(getpid(), Signal::KILL);
    };
    thread::Builder::new().name("lifeline".to_owned()).spawn(watch).map(drop)
}

/// Returns once all copies of the other end of `link` are closed, even when unread data is left.
fn wait_for_hangup(link: &UnixStream) -> io::Result<()> {
    loop {
        match poll(&mut [PollFd::new(link, PollFlags::RDHUP)], None) {
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, sync::mpsc};

    use super::*;

    #[test]
    fn detects_closed_link_despite_unread_data() {
        let (mut ours, theirs) = UnixStream::pair().expect("a pair");
        ours.write_all(b"unread").expect("written");
        let also_ours = ours.try_clone().expect("a second handle");
        let (done, gone) = mpsc::channel();
        let watch = thread::spawn(move || {
            let waited = wait_for_hangup(&theirs);
            done.send(()).expect("the receiver exists");
            waited
        });
        drop(ours);
        assert!(gone.try_recv().is_err(), "a copy is still open");
        drop(also_ours);
        gone.recv().expect("the hangup is detected");
        watch.join().expect("no panic").expect("watched");
    }
}
