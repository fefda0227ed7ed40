//! Suspends the processes of a server with SIGSTOP: once, like a paused VM, or repeatedly, like CPU throttling.

use std::{
    ops::Range,
    sync::mpsc::{self, RecvTimeoutError},
    thread::JoinHandle,
    time::Duration,
};

use harness::processes;
use rustix::process::{Pid, Signal, kill_process};

use crate::{node, seeded::Seeded};

/// How long a server runs between two stalls.
pub const RUN_MS: usize = 50;

/// The duration of a stall.
pub const STALL_MS: Range<usize> = 100..400;

/// Keeps a process and its descendants suspended until it is dropped.
pub struct Freeze(Vec<Pid>);

impl Freeze {
    pub fn start(root: Pid) -> Self {
        Self::of(process_tree(root))
    }

    fn of(processes: Vec<Pid>) -> Self {
        let freeze = Self(processes);
        freeze.signal(Signal::STOP);
        freeze
    }

    fn signal(&self, signal: Signal) {
        for process in &self.0 {
            // The process may have exited.
            let _ = kill_process(*process, signal);
        }
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
    }
}

/// Repeatedly stalls a process and its current descendants until it is dropped.
pub struct Stalls {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Stalls {
    /// `seed` determines the duration of each stall.
    pub fn start(root: Pid, seed: u64) -> Self {
        let processes = process_tree(root);
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut random = Seeded(seed);
            let is_stopped_within = |ms: usize| stopped.recv_timeout(Duration::from_millis(ms as u64)) != Err(RecvTimeoutError::Timeout);
            while !is_stopped_within(RUN_MS) {
                let _freeze = Freeze::of(processes.clone());
                if is_stopped_within(STALL_MS.start + random.below(STALL_MS.len())) {
                    break;
                }
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Stalls {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn process_tree(root: Pid) -> Vec<Pid> {
    processes::descendants(node::to_id(root)).into_iter().map(node::to_pid).collect()
}
