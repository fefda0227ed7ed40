//! The part of sqlite3.h that the engine uses.

use std::ffi::{CStr, c_char, c_int, c_void};

pub const OK: c_int = 0;
pub const ERROR: c_int = 1;
pub const ROW: c_int = 100;
pub const DONE: c_int = 101;

pub const INTEGER: c_int = 1;
pub const FLOAT: c_int = 2;
pub const TEXT: c_int = 3;
pub const BLOB: c_int = 4;

pub const UTF8: c_int = 1;

/// In place of a destructor, it makes SQLite copy the bytes.
pub const TRANSIENT: isize = -1;

pub const DESERIALIZE_FREE_ON_CLOSE: u32 = 1;
pub const DESERIALIZE_RESIZABLE: u32 = 2;
pub const DESERIALIZE_READ_ONLY: u32 = 4;

pub enum Database {}
pub enum Statement {}
pub enum Context {}
pub enum Value {}
pub enum Backup {}

pub type Call = Option<unsafe extern "C" fn(*mut Context, c_int, *mut *mut Value)>;
pub type Finish = Option<unsafe extern "C" fn(*mut Context)>;

unsafe extern "C" {
    pub safe fn shoal_sqlite_reseed();

    pub safe fn sqlite3_errstr(code: c_int) -> *const c_char;
    pub safe fn sqlite3_malloc64(bytes: u64) -> *mut u8;
    pub fn sqlite3_free(block: *mut c_void);

    pub fn sqlite3_open_v2(path: *const c_char, database: *mut *mut Database, flags: c_int, vfs: *const c_char) -> c_int;
    pub fn sqlite3_close_v2(database: *mut Database) -> c_int;
    pub fn sqlite3_db_config(database: *mut Database, option: c_int, ...) -> c_int;
    pub fn sqlite3_db_filename(database: *mut Database, schema: *const c_char) -> *const c_char;
    pub fn sqlite3_errmsg(database: *mut Database) -> *const c_char;
    pub fn sqlite3_extended_errcode(database: *mut Database) -> c_int;
    pub fn sqlite3_exec(database: *mut Database, sql: *const c_char, callback: usize, data: usize, message: usize) -> c_int;
    pub fn sqlite3_get_autocommit(database: *mut Database) -> c_int;
    pub fn sqlite3_changes64(database: *mut Database) -> i64;
    pub fn sqlite3_total_changes64(database: *mut Database) -> i64;
    pub fn sqlite3_last_insert_rowid(database: *mut Database) -> i64;
    pub fn sqlite3_serialize(database: *mut Database, schema: *const c_char, length: *mut i64, flags: u32) -> *mut u8;
    pub fn sqlite3_deserialize(database: *mut Database, schema: *const c_char, data: *mut u8, length: i64, room: i64, flags: u32) -> c_int;

    pub fn sqlite3_backup_init(target: *mut Database, into: *const c_char, source: *mut Database, from: *const c_char) -> *mut Backup;
    pub fn sqlite3_backup_step(backup: *mut Backup, pages: c_int) -> c_int;
    pub fn sqlite3_backup_pagecount(backup: *mut Backup) -> c_int;
    pub fn sqlite3_backup_finish(backup: *mut Backup) -> c_int;

    pub fn sqlite3_prepare_v2(
        database: *mut Database,
        sql: *const c_char,
        length: c_int,
        statement: *mut *mut Statement,
        rest: *mut *const c_char,
    ) -> c_int;
    pub fn sqlite3_finalize(statement: *mut Statement) -> c_int;
    pub fn sqlite3_reset(statement: *mut Statement) -> c_int;
    pub fn sqlite3_step(statement: *mut Statement) -> c_int;
    pub fn sqlite3_stmt_readonly(statement: *mut Statement) -> c_int;
    pub fn sqlite3_expanded_sql(statement: *mut Statement) -> *mut c_char;

    pub fn sqlite3_bind_parameter_count(statement: *mut Statement) -> c_int;
    pub fn sqlite3_bind_parameter_name(statement: *mut Statement, index: c_int) -> *const c_char;
    pub fn sqlite3_bind_null(statement: *mut Statement, index: c_int) -> c_int;
    pub fn sqlite3_bind_int64(statement: *mut Statement, index: c_int, value: i64) -> c_int;
    pub fn sqlite3_bind_double(statement: *mut Statement, index: c_int, value: f64) -> c_int;
    pub fn sqlite3_bind_text(statement: *mut Statement, index: c_int, start: *const u8, length: c_int, destructor: isize) -> c_int;
    pub fn sqlite3_bind_blob(statement: *mut Statement, index: c_int, start: *const u8, length: c_int, destructor: isize) -> c_int;

    pub fn sqlite3_column_count(statement: *mut Statement) -> c_int;
    pub fn sqlite3_column_value(statement: *mut Statement, index: c_int) -> *mut Value;
    pub fn sqlite3_column_name(statement: *mut Statement, index: c_int) -> *const c_char;
    pub fn sqlite3_column_origin_name(statement: *mut Statement, index: c_int) -> *const c_char;
    pub fn sqlite3_column_table_name(statement: *mut Statement, index: c_int) -> *const c_char;
    pub fn sqlite3_column_database_name(statement: *mut Statement, index: c_int) -> *const c_char;
    pub fn sqlite3_column_decltype(statement: *mut Statement, index: c_int) -> *const c_char;

    pub fn sqlite3_value_type(value: *mut Value) -> c_int;
    pub fn sqlite3_value_int64(value: *mut Value) -> i64;
    pub fn sqlite3_value_double(value: *mut Value) -> f64;
    pub fn sqlite3_value_text(value: *mut Value) -> *const u8;
    pub fn sqlite3_value_blob(value: *mut Value) -> *const u8;
    pub fn sqlite3_value_bytes(value: *mut Value) -> c_int;

    pub fn sqlite3_create_function_v2(
        database: *mut Database,
        name: *const c_char,
        arity: c_int,
        flags: c_int,
        data: *mut c_void,
        call: Call,
        step: Call,
        finish: Finish,
        destroy: unsafe extern "C" fn(*mut c_void),
    ) -> c_int;
    pub fn sqlite3_create_window_function(
        database: *mut Database,
        name: *const c_char,
        arity: c_int,
        flags: c_int,
        data: *mut c_void,
        step: Call,
        finish: Finish,
        value: Finish,
        inverse: Call,
        destroy: unsafe extern "C" fn(*mut c_void),
    ) -> c_int;
    pub fn sqlite3_user_data(context: *mut Context) -> *mut c_void;
    pub fn sqlite3_aggregate_context(context: *mut Context, bytes: c_int) -> *mut c_void;
    pub fn sqlite3_result_null(context: *mut Context);
    pub fn sqlite3_result_int64(context: *mut Context, value: i64);
    pub fn sqlite3_result_double(context: *mut Context, value: f64);
    pub fn sqlite3_result_text(context: *mut Context, start: *const u8, length: c_int, destructor: isize);
    pub fn sqlite3_result_blob(context: *mut Context, start: *const u8, length: c_int, destructor: isize);
    pub fn sqlite3_result_error_code(context: *mut Context, code: c_int);
}

/// # Safety
/// `start` is null, or the start of a text that ends with a zero.
pub unsafe fn text(start: *const c_char) -> Option<String> {
    // SAFETY: the caller's promise.
    (!start.is_null()).then(|| unsafe { CStr::from_ptr(start) }.to_string_lossy().into_owned())
}
