//! SQLite, for `node:sqlite` and better-sqlite3. The recipe compiles it with recipes/javascript/sqlite.c.
//!
//! SQLite calls back into JavaScript, for its files and for the functions of the program. So every object records whether it is in use,
//! and no `RefCell` is borrowed during a call of SQLite.

mod connection;
mod ffi;
mod files;
mod functions;
mod statement;
mod values;

use crate::binding::Object;

pub fn install(host: &Object) {
    connection::install(host);
    functions::install(host);
    statement::install(host);
}

/// Makes each copy of the memory draw its own seed for `random()`.
pub fn reseed() {
    ffi::shoal_sqlite_reseed();
}
