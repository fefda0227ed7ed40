//! Sends signals, and waits for Ctrl-C or the exit of a child.

use std::{
    mem::MaybeUninit,
    os::unix::process::CommandExt as _,
    process::Command,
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

/// The signals that this program handles by waiting, from [`Waiter::block`] to its exit.
pub struct Waiter {
    set: libc::sigset_t,
}

impl Waiter {
    /// Blocks SIGINT, SIGTERM and SIGCHLD in this thread. Call it before another thread exists, and after the last child was started, which would
    /// inherit the mask.
    pub fn block() -> Self {
        let mut set = MaybeUninit::<libc::sigset_t>::zeroed();
        // SAFETY: the set is zeroed, because sigemptyset writes only a part of it; all pointers live through the calls.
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
        // SAFETY: both pointers live through the call; the set was initialized in `block`.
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
    send(id, libc::SIGTERM);
}

/// Sends SIGKILL to the process `id`.
pub fn kill(id: u32) {
    send(id, libc::SIGKILL);
}

/// The process may have exited already.
pub fn send(id: u32, signal: libc::c_int) {
    if let Ok(id) = i32::try_from(id) {
        // SAFETY: kill accesses no memory.
        unsafe { libc::kill(id, signal) };
    }
}

/// Makes the kernel send SIGTERM to the process of `command` when the thread that spawns it ends.
pub fn end_with_parent(command: &mut Command) {
    // SAFETY: only prctl runs between fork and exec. It is async-signal-safe, and accesses no memory with these arguments.
    unsafe {
        command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        });
    }
}
