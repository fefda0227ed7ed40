//! Runs the worker of a connection as a task. The macros of sqlx use this crate on the building machine, and keep their thread.

use std::{
    collections::BTreeMap,
    ffi::{CStr, CString},
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
    thread,
    time::Duration,
};

use futures_intrusive::sync::{Mutex, MutexGuard};
use libsqlite3_sys::{sqlite3_db_filename, sqlite3_get_autocommit};
use tracing::Span;

use super::{Command, ConnectionState};

/// The default `busy_timeout`. After it, SQLite reports the lock.
const TURN_WAIT_MAX: Duration = Duration::from_secs(5);

/// By the file of the database.
static TURNS: std::sync::Mutex<BTreeMap<CString, &'static Mutex<()>>> = std::sync::Mutex::new(BTreeMap::new());

pub(super) trait Spawn {
    fn spawn_worker<F: Future<Output = ()> + 'static>(self, worker: impl FnOnce() -> F + Send + 'static) -> io::Result<()>;
}

/// The right to use a database. SQLite would wait for a lock by sleeping, and so stop the task that holds the lock.
#[derive(Default)]
pub(super) struct Turn(Option<MutexGuard<'static, ()>>);

struct OnOneThread(Pin<Box<dyn Future<Output = ()>>>);

impl Spawn for thread::Builder {
    fn spawn_worker<F: Future<Output = ()> + 'static>(self, worker: impl FnOnce() -> F + Send + 'static) -> io::Result<()> {
        if cfg!(target_os = "wasi") {
            drop(sqlx_core::rt::spawn(OnOneThread(Box::pin(worker()))));
            return Ok(());
        }
        self.spawn(move || futures_executor::block_on(worker())).map(drop)
    }
}

impl Turn {
    /// The next command, once no other connection to the database is in a transaction.
    pub(super) async fn next(&mut self, commands: &flume::Receiver<(Command, Span)>, state: &ConnectionState) -> Option<(Command, Span)> {
        // SAFETY: the worker has locked this open connection.
        if unsafe { sqlite3_get_autocommit(state.handle.as_ptr()) } != 0 {
            self.0 = None;
        }
        let next = commands.recv_async().await.ok()?;
        if cfg!(target_os = "wasi") && self.0.is_none() && !matches!(next.0, Command::Ping { .. } | Command::Shutdown { .. }) {
            self.0 = sqlx_core::rt::timeout(TURN_WAIT_MAX, turn_of(state).lock()).await.ok();
        }
        Some(next)
    }
}

fn turn_of(state: &ConnectionState) -> &'static Mutex<()> {
    // SAFETY: the worker has locked this open connection, which owns the name until it is copied.
    let name = unsafe { sqlite3_db_filename(state.handle.as_ptr(), b"main\0".as_ptr().cast()).as_ref().map(|name| CStr::from_ptr(name)) };
    TURNS.lock().unwrap().entry(name.unwrap_or_default().to_owned()).or_insert_with(|| Box::leak(Box::new(Mutex::new((), true))))
}

// SAFETY: it is created only on WASI, which has one thread.
unsafe impl Send for OnOneThread {}

impl Future for OnOneThread {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(context)
    }
}

/// SQLite omits this function on WASI, and sqlx refers to it also if no extension is loaded.
#[cfg(target_os = "wasi")]
#[no_mangle]
extern "C" fn sqlite3_load_extension(_database: *mut (), _file: *const (), _entry: *const (), _message: *mut ()) -> i32 {
    libsqlite3_sys::SQLITE_ERROR
}
