//! A third-party server in a child process.

use std::{
    io,
    process::{Child, ChildStdout, Command},
};

use crate::signals;

/// Stops when it is dropped, or when the thread that started it ends.
pub struct Daemon {
    child: Child,
    stop_signal: libc::c_int,
}

impl Daemon {
    /// Starts a server that is stopped with SIGKILL.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Self::with_stop_signal(command, libc::SIGKILL)
    }

    /// For a server whose own children would survive SIGKILL.
    pub fn with_stop_signal(command: &mut Command, stop_signal: libc::c_int) -> io::Result<Self> {
        signals::end_with_parent(command);
        Ok(Self { child: command.spawn()?, stop_signal })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        signals::send(self.id(), self.stop_signal);
        let _ = self.child.wait();
    }
}
