//! Waits for Ctrl-C or the exit of a child. All signal calls of libc are in this file.

use std::{
    mem::MaybeUninit,
    ptr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

static IS_STOP_CAUGHT: AtomicBool = AtomicBool::new(false);

/// Reason of a wake-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wake {
    /// Ctrl-C or a request to end.
    Stop,
    /// A child ended or changed.
    Child,
}

/// The signals that this program handles by waiting, from [`Waiter::new`] to its exit.
pub struct Waiter {
    set: libc::sigset_t,
}

impl Waiter {
    /// Blocks SIGINT, SIGTERM and SIGCHLD in this thread. Call it before another thread exists, and after the last child was started, which would
    /// inherit the mask.
    pub fn new() -> Self {
        let mut set = MaybeUninit::<libc::sigset_t>::uninit();
        // SAFETY: sigemptyset initializes the set that the calls after it read; all pointers live through the calls.
        let set = unsafe {
            libc::sigemptyset(set.as_mut_ptr());
            for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGCHLD] {
                libc::sigaddset(set.as_mut_ptr(), signal);
            }
            libc::pthread_sigmask(libc::SIG_BLOCK, set.as_ptr(), ptr::null_mut());
            set.assume_init()
        };
        Self { set }
    }

    /// Waits for one of the signals.
    pub fn wait(&self) -> Wake {
        let mut signal = 0;
        // SAFETY: both pointers live through the call; the set was initialized in `new`.
        unsafe { libc::sigwait(&raw const self.set, &raw mut signal) };
        if signal == libc::SIGCHLD { Wake::Child } else { Wake::Stop }
    }
}

/// From now on SIGINT, SIGTERM and SIGHUP only make [`is_stop_caught`] true. Unlike a [`Waiter`] it does not affect children that start later.
pub fn catch_stop() {
    extern "C" fn catch(_: libc::c_int) {
        IS_STOP_CAUGHT.store(true, Relaxed);
    }
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores to an atomic, which is async-signal-safe.
        unsafe { libc::signal(signal, catch as *const () as libc::sighandler_t) };
    }
}

pub fn is_stop_caught() -> bool {
    IS_STOP_CAUGHT.load(Relaxed)
}

/// Sends SIGTERM to the process `id`.
pub fn terminate(id: u32) {
    if let Ok(id) = i32::try_from(id) {
        // SAFETY: kill takes two numbers; `id` is a child that was not waited for yet, so the number is still its own.
        unsafe { libc::kill(id, libc::SIGTERM) };
    }
}

/// Sends SIGKILL to the process `id`.
pub fn kill(id: u32) {
    if let Ok(id) = i32::try_from(id) {
        // SAFETY: kill takes two numbers.
        unsafe { libc::kill(id, libc::SIGKILL) };
    }
}

/// Makes the kernel send SIGTERM to the calling process when its parent dies; for `pre_exec`.
pub fn end_with_parent() -> std::io::Result<()> {
    // SAFETY: prctl with these numbers touches no memory.
    let done = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) };
    if done == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
