//! Detects the exit of a worker at once and speeds it up. Its threads of idle priority must run once more before the
//! process is gone, which takes seconds on a busy machine, and the next worker waits for it.

use std::{
    fs, io,
    mem::{self, MaybeUninit},
    os::fd::{AsRawFd, OwnedFd},
    ptr,
    sync::mpsc,
    thread::{self, JoinHandle},
};

use rustix::process::Pid;
use tokio::{io::AsyncReadExt, net::UnixStream};

/// Closes `sign` as soon as this process begins to exit, and not only with its last thread.
///
/// # Errors
/// The thread cannot be started.
pub fn close_on_exit(sign: OwnedFd) -> io::Result<()> {
    let for_ever = || {
        loop {
            thread::park();
        }
    };
    hold_in_thread(sign, for_ever).map(drop)
}

/// Waits until the process `id`, which holds the other end of `sign`, begins to exit, and then gives its threads normal
/// priority.
pub async fn raise_priority_on_exit(mut sign: UnixStream, id: Option<u32>) {
    // Nothing is ever sent. After a read error the process exits without help, only later.
    let _ = sign.read(&mut [0]).await;
    let threads = id.and_then(|id| fs::read_dir(format!("/proc/{id}/task")).ok()).into_iter().flatten().flatten();
    threads.filter_map(|thread| thread.file_name().to_str()?.parse().ok()).for_each(raise_priority);
}

/// Needs root or `RLIMIT_NICE`; without them the thread keeps its priority.
fn raise_priority(thread: libc::pid_t) {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameters live until the call returns.
    let _ = unsafe { libc::sched_setscheduler(thread, libc::SCHED_OTHER, &parameters) };
    let _ = rustix::process::setpriority_process(Pid::from_raw(thread), 0);
}

/// Starts a thread that holds `sign` until `end` returns. A descriptor closes with the last thread that shares its
/// table, so this thread has its own table.
fn hold_in_thread(sign: OwnedFd, end: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let number = sign.as_raw_fd().cast_unsigned();
    let (ready, is_ready) = mpsc::channel();
    let work = move || {
        // A signal handler that writes to a descriptor would not find it in this thread.
        block_signals();
        let _ = ready.send(unshare_descriptors(number));
        end();
    };
    let thread = thread::Builder::new().name("ending".to_owned()).spawn(work)?;
    if is_ready.recv() == Ok(true) {
        drop(sign);
    } else {
        tracing::debug!("this kernel reports the exit of a process only when it is complete");
        mem::forget(sign);
    }
    Ok(thread)
}

/// Gives the calling thread its own descriptor table with only `number` in it. Returns whether the kernel supports that
/// (Linux 5.9).
fn unshare_descriptors(number: u32) -> bool {
    let close = |first: u32, last: u32, flags: u32| {
        // SAFETY: it takes three numbers. The first call unshares the table, so the other threads keep their
        // descriptors.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) == 0 }
    };
    close(number + 1, u32::MAX, libc::CLOSE_RANGE_UNSHARE) && (number == 0 || close(0, number - 1, 0))
}

fn block_signals() {
    let mut all = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: the first call initializes the set that the second one reads; it lives through both.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_BLOCK, all.as_ptr(), ptr::null_mut());
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, os::unix::net::UnixStream as Stream};

    use super::*;

    #[test]
    fn socket_closes_with_the_thread_that_holds_it() {
        let (mut ours, theirs) = Stream::pair().expect("a pair");
        let (mut other, others) = Stream::pair().expect("a pair");
        let (end, stop) = mpsc::channel::<()>();
        let until_stop = move || {
            let _ = stop.recv();
        };
        let thread = hold_in_thread(theirs.into(), until_stop).expect("a thread");
        drop(others);
        assert_eq!(other.read(&mut [0]).expect("its end"), 0, "the thread has nothing else");
        ours.set_nonblocking(true).expect("a socket");
        assert_eq!(ours.read(&mut [0]).expect_err("the thread lives").kind(), io::ErrorKind::WouldBlock);
        ours.set_nonblocking(false).expect("a socket");
        drop(end);
        thread.join().expect("no panic");
        assert_eq!(ours.read(&mut [0]).expect("its end"), 0);
    }

    #[tokio::test]
    async fn exiting_process_gets_normal_priority() {
        let process = tokio::process::Command::new("sleep").arg("1000").kill_on_drop(true).spawn().expect("it starts");
        let id = process.id().expect("it runs").cast_signed();
        let parameters = libc::sched_param { sched_priority: 0 };
        // SAFETY: the parameters live until the call returns.
        let set = |policy| unsafe { libc::sched_setscheduler(id, policy, &parameters) } == 0;
        assert!(set(libc::SCHED_IDLE), "lowering is always allowed");
        if !set(libc::SCHED_OTHER) {
            test_support::skip("this user may not raise a priority");
            return;
        }
        assert!(set(libc::SCHED_IDLE));
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        drop(theirs);
        raise_priority_on_exit(ours, process.id()).await;
        // SAFETY: it takes a number.
        assert_eq!(unsafe { libc::sched_getscheduler(id) }, libc::SCHED_OTHER);
    }
}
