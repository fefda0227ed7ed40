//! Connections, their errors, and the release of objects that the program has dropped.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    error::Error,
    ffi::{CString, c_int},
    ptr::{self, null, null_mut},
    rc::Rc,
    slice,
};

use rquickjs::{Exception, Value, convert::List};

use super::{ffi, values};
use crate::{
    binding::{Bytes, Fallible, Handle, Input, Object, Text, export},
    interpreter::context,
};

pub struct Connection {
    /// Null once it is closed.
    raw: Cell<*mut ffi::Database>,
    /// `sqlite3_next_stmt` would also list the statements that extensions own.
    pub statements: RefCell<BTreeSet<*mut ffi::Statement>>,
}

/// What the garbage collector has dropped. Releasing it calls JavaScript, which a finalizer must not do.
pub enum Garbage {
    Connection(*mut ffi::Database),
    Statement(Rc<Connection>, *mut ffi::Statement),
}

thread_local! {
    static GARBAGE: RefCell<Vec<Garbage>> = const { RefCell::new(Vec::new()) };
    /// The number of calls of SQLite that have not returned.
    static DEPTH: Cell<u32> = const { Cell::new(0) };
    /// What a function of the program has thrown during the current call.
    pub static THROWN: RefCell<Option<Value<'static>>> = const { RefCell::new(None) };
}

type Database = Handle<Connection>;

pub fn install(host: &Object) {
    export!(host, sqliteOpen(path: Text, flags: i32) { Handle::new(Connection::open(&CString::new(path.0)?, flags)?) });
    export!(host, sqliteClose(database: Database) { database.close()? });
    export!(host, sqliteExecute(database: Database, sql: Text) {
        let sql = CString::new(sql.0)?;
        // SAFETY: the connection is open, and the text ends with a zero.
        database.run(|raw| unsafe { ffi::sqlite3_exec(raw, sql.as_ptr(), 0, 0, 0) })?
    });
    export!(host, sqliteConfigure(database: Database, option: i32, is_on: bool) {
        // SAFETY: the connection is open, and the runtime names only options that take these two arguments.
        database.run(|raw| unsafe { ffi::sqlite3_db_config(raw, option, c_int::from(is_on), null_mut::<c_int>()) })?
    });
    // SAFETY: the connection is open.
    export!(host, sqliteInTransaction(database: Database) { 0 == unsafe { ffi::sqlite3_get_autocommit(database.raw()?) } });
    export!(host, sqliteLocation(database: Database, schema: Text) {
        // SAFETY: the connection is open, and both texts end with a zero.
        unsafe { ffi::text(ffi::sqlite3_db_filename(database.raw()?, CString::new(schema.0)?.as_ptr())) }
    });
    export!(host, sqliteChanges(database: Database) {
        let raw = database.raw()?;
        // SAFETY: the connection is open.
        let (latest, total, row) =
            unsafe { (ffi::sqlite3_changes64(raw), ffi::sqlite3_total_changes64(raw), ffi::sqlite3_last_insert_rowid(raw)) };
        List((latest as f64, total as f64, values::integer(row, false)?))
    });
    export!(host, sqliteBackup(source: Database, from: Text, target: Database, into: Text) {
        source.copy_to(&CString::new(from.0)?, &target, &CString::new(into.0)?)?
    });
    export!(host, sqliteSerialize(database: Database, schema: Text) { Bytes(database.serialize(&CString::new(schema.0)?)?) });
    export!(host, sqliteDeserialize(database: Database, bytes: Input, is_read_only: bool) { database.deserialize(bytes, is_read_only)? });
}

impl Connection {
    fn open(path: &CString, flags: c_int) -> Fallible<Self> {
        let mut raw = null_mut();
        // SAFETY: the text ends with a zero. SQLite returns a connection even if it fails, which is then dropped.
        let code = entered(|| unsafe { ffi::sqlite3_open_v2(path.as_ptr(), &raw mut raw, flags, null()) });
        let connection = Self { raw: Cell::new(raw), statements: RefCell::default() };
        connection.check(code).map(|()| connection)
    }

    pub fn raw(&self) -> Fallible<*mut ffi::Database> {
        Some(self.raw.get()).filter(|raw| !raw.is_null()).ok_or_else(|| "ERR_INVALID_STATE: database is not open".into())
    }

    /// Runs a function of SQLite that returns a result code.
    pub fn run(&self, work: impl FnOnce(*mut ffi::Database) -> c_int) -> Fallible<()> {
        let raw = self.raw()?;
        self.check(entered(|| work(raw)))
    }

    /// Throws the exception of the program's function, or else an error with the properties `errcode` and `errstr`.
    pub fn check(&self, code: c_int) -> Fallible<()> {
        let thrown = THROWN.take();
        if code == ffi::OK {
            return Ok(());
        }
        let error = thrown.map_or_else(|| self.error(code), Ok)?;
        Err(context().throw(error).into())
    }

    fn error(&self, code: c_int) -> Result<Value<'static>, Box<dyn Error>> {
        // SAFETY: these functions accept a null connection, and return texts that end with a zero.
        let (latest, message) = unsafe { (ffi::sqlite3_extended_errcode(self.raw.get()), ffi::text(ffi::sqlite3_errmsg(self.raw.get()))) };
        // A backup does not record every failure in its connection.
        let is_recorded = latest & 0xff == code & 0xff;
        let code = if is_recorded { latest } else { code };
        // SAFETY: as above.
        let summary = unsafe { ffi::text(ffi::sqlite3_errstr(code)) }.unwrap_or_default();
        let error = Exception::from_message(context(), message.as_ref().filter(|_| is_recorded).unwrap_or(&summary))?.into_object();
        error.set("errcode", code)?;
        error.set("errstr", summary)?;
        Ok(error.into_value())
    }

    fn close(&self) -> Fallible<()> {
        if DEPTH.get() > 0 {
            return Err("ERR_INVALID_STATE: a database cannot be closed while a statement is running".into());
        }
        let raw = self.raw()?;
        // SAFETY: no call is in progress, and neither the statements nor the connection can be reached afterwards.
        entered(|| unsafe {
            self.raw.set(null_mut());
            for statement in self.statements.take() {
                ffi::sqlite3_finalize(statement);
            }
            ffi::sqlite3_close_v2(raw);
        });
        Ok(())
    }

    /// Returns the number of pages.
    fn copy_to(&self, from: &CString, target: &Self, into: &CString) -> Fallible<c_int> {
        let (source, mut pages) = (self.raw()?, 0);
        // SAFETY: both connections are open, and the backup ends within this call.
        target.run(|raw| unsafe {
            let backup = ffi::sqlite3_backup_init(raw, into.as_ptr(), source, from.as_ptr());
            if backup.is_null() {
                return ffi::ERROR;
            }
            let code = ffi::sqlite3_backup_step(backup, -1);
            pages = ffi::sqlite3_backup_pagecount(backup);
            let last_code = ffi::sqlite3_backup_finish(backup);
            if code == ffi::DONE { last_code } else { code }
        })?;
        Ok(pages)
    }

    fn serialize(&self, schema: &CString) -> Fallible<Vec<u8>> {
        let mut bytes = Vec::new();
        // SAFETY: the connection is open. The block has `length` bytes, and belongs to the caller.
        self.run(|raw| unsafe {
            let mut length = 0;
            let start = ffi::sqlite3_serialize(raw, schema.as_ptr(), &raw mut length, 0);
            if start.is_null() {
                return if length == 0 { ffi::OK } else { ffi::ERROR };
            }
            bytes.extend_from_slice(slice::from_raw_parts(start, length as usize));
            ffi::sqlite3_free(start.cast());
            ffi::OK
        })?;
        Ok(bytes)
    }

    fn deserialize(&self, bytes: Input, is_read_only: bool) -> Fallible<()> {
        let bytes = bytes.into_vec();
        let flags = ffi::DESERIALIZE_FREE_ON_CLOSE | if is_read_only { ffi::DESERIALIZE_READ_ONLY } else { ffi::DESERIALIZE_RESIZABLE };
        // SAFETY: the connection is open, the block is large enough, and SQLite frees it even if it fails.
        self.run(|raw| unsafe {
            let (block, length) = (ffi::sqlite3_malloc64(bytes.len().max(1) as u64), bytes.len() as i64);
            if block.is_null() {
                std::process::abort();
            }
            ptr::copy_nonoverlapping(bytes.as_ptr(), block, bytes.len());
            ffi::sqlite3_deserialize(raw, c"main".as_ptr(), block, length, length, flags)
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        Garbage::Connection(self.raw.get()).defer();
    }
}

impl Garbage {
    pub fn defer(self) {
        GARBAGE.with_borrow_mut(|all| all.push(self));
    }

    fn release(self) {
        // SAFETY: nothing else refers to the object. Closing a null connection does nothing, and closing has removed all statements.
        unsafe {
            match self {
                Self::Connection(raw) => ffi::sqlite3_close_v2(raw),
                Self::Statement(connection, raw) => {
                    let is_alive = connection.statements.borrow_mut().remove(&raw);
                    if is_alive { ffi::sqlite3_finalize(raw) } else { ffi::OK }
                }
            };
        }
    }
}

/// Runs `work`, which calls SQLite. The outermost call first releases the garbage, which may hold locks.
pub fn entered<T>(work: impl FnOnce() -> T) -> T {
    let depth = DEPTH.replace(DEPTH.get() + 1);
    while let Some(garbage) = GARBAGE.with_borrow_mut(|all| all.pop_if(|_| depth == 0)) {
        garbage.release();
    }
    let result = work();
    DEPTH.set(depth);
    result
}
