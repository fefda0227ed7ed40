//! Prepared statements.

use std::{
    cell::Cell,
    ffi::{CString, c_int},
    ptr::{null, null_mut},
    rc::Rc,
};

use rquickjs::{Array, convert::List};

use super::{
    connection::{Connection, Garbage, entered},
    ffi,
    values::{self, Given},
};
use crate::{
    binding::{Fallible, Handle, Object, Text, export},
    interpreter::context,
};

struct Statement {
    connection: Rc<Connection>,
    /// Valid while the connection is open.
    raw: *mut ffi::Statement,
    /// A function of the program must not use the statement that calls it.
    is_running: Cell<bool>,
}

type Prepared = Handle<Statement>;

pub fn install(host: &Object) {
    export!(host, sqlitePrepare(database: Handle<Connection>, sql: Text) { List(prepare(database.0, &CString::new(sql.0)?)?) });
    export!(host, sqliteBind(statement: Prepared, values: Vec<Given>) { statement.bind(&values)? });
    export!(host, sqliteStep(statement: Prepared, wants_bigint: bool) { statement.step(wants_bigint)? });
    // SAFETY: the statement is valid.
    export!(host, sqliteReset(statement: Prepared) { statement.run(|raw| unsafe { ffi::sqlite3_reset(raw) })? });
    // SAFETY: the statement is valid.
    export!(host, sqliteIsReadOnly(statement: Prepared) { 0 != unsafe { ffi::sqlite3_stmt_readonly(statement.raw()?) } });
    export!(host, sqliteParameters(statement: Prepared) {
        let raw = statement.raw()?;
        // SAFETY: the statement is valid.
        unsafe {
            let name = |at| ffi::text(ffi::sqlite3_bind_parameter_name(raw, at));
            (1..=ffi::sqlite3_bind_parameter_count(raw)).map(name).collect::<Vec<_>>()
        }
    });
    export!(host, sqliteColumns(statement: Prepared, property: usize) {
        let properties = [
            ffi::sqlite3_column_name,
            ffi::sqlite3_column_origin_name,
            ffi::sqlite3_column_table_name,
            ffi::sqlite3_column_database_name,
            ffi::sqlite3_column_decltype,
        ];
        let (raw, read) = (statement.raw()?, properties.get(property).ok_or("a column has no such property")?);
        // SAFETY: the statement is valid.
        unsafe { (0..ffi::sqlite3_column_count(raw)).map(|at| ffi::text(read(raw, at))).collect::<Vec<_>>() }
    });
    export!(host, sqliteExpanded(statement: Prepared) {
        // SAFETY: the statement is valid, and the text belongs to the caller.
        unsafe {
            let start = ffi::sqlite3_expanded_sql(statement.raw()?);
            let text = ffi::text(start);
            ffi::sqlite3_free(start.cast());
            text
        }
    });
}

/// The first statement of `sql`, if there is one, and the rest of the text.
fn prepare(connection: Rc<Connection>, sql: &CString) -> Fallible<(Option<Prepared>, Option<String>)> {
    let (mut prepared, mut rest) = (null_mut(), null());
    // SAFETY: the connection is open, and the text ends with a zero.
    connection.run(|raw| unsafe { ffi::sqlite3_prepare_v2(raw, sql.as_ptr(), -1, &raw mut prepared, &raw mut rest) })?;
    let statement = (!prepared.is_null()).then(|| {
        connection.statements.borrow_mut().insert(prepared);
        Handle::new(Statement { connection, raw: prepared, is_running: Cell::new(false) })
    });
    // SAFETY: it points into `sql`.
    Ok((statement, unsafe { ffi::text(rest) }))
}

impl Statement {
    fn raw(&self) -> Fallible<*mut ffi::Statement> {
        if self.is_running.get() {
            return Err("ERR_INVALID_STATE: the statement is already running".into());
        }
        self.connection.raw().map(|_| self.raw).map_err(|_| "ERR_INVALID_STATE: statement has been finalized".into())
    }

    fn run(&self, work: impl FnOnce(*mut ffi::Statement) -> c_int) -> Fallible<()> {
        let raw = self.raw()?;
        self.is_running.set(true);
        let code = entered(|| work(raw));
        self.is_running.set(false);
        self.connection.check(code)
    }

    /// Resets the statement, and sets its parameters in order.
    fn bind(&self, values: &[Given]) -> Fallible<()> {
        // SAFETY: the statement is valid, and SQLite copies the bytes without calling JavaScript.
        self.run(|raw| unsafe {
            ffi::sqlite3_reset(raw);
            let mut codes = values.iter().zip(1..).map(|(value, at)| match value {
                Given::Null => ffi::sqlite3_bind_null(raw, at),
                Given::Integer(number) => ffi::sqlite3_bind_int64(raw, at, *number),
                Given::Float(number) => ffi::sqlite3_bind_double(raw, at, *number),
                Given::Text(Text(text)) => ffi::sqlite3_bind_text(raw, at, text.as_ptr(), text.len() as c_int, ffi::TRANSIENT),
                Given::Blob(bytes) => ffi::sqlite3_bind_blob(raw, at, bytes.as_ptr(), bytes.len() as c_int, ffi::TRANSIENT),
            });
            codes.find(|code| *code != ffi::OK).unwrap_or(ffi::OK)
        })
    }

    /// The next row. After the last row or an error, the statement is reset.
    fn step(&self, wants_bigint: bool) -> Fallible<Option<Array<'static>>> {
        let mut has_row = false;
        // SAFETY: the statement is valid. Resetting it returns the code of a failed step.
        self.run(|raw| unsafe {
            has_row = ffi::sqlite3_step(raw) == ffi::ROW;
            if has_row { ffi::OK } else { ffi::sqlite3_reset(raw) }
        })?;
        if !has_row {
            return Ok(None);
        }
        // SAFETY: the statement is at a row, and no JavaScript runs. With one thread, the values of columns need no protection.
        let columns = unsafe {
            let column = |at| values::to_javascript(ffi::sqlite3_column_value(self.raw, at), wants_bigint);
            (0..ffi::sqlite3_column_count(self.raw)).map(column).collect::<Result<Vec<_>, _>>()?
        };
        let row = Array::new(context())?;
        columns.into_iter().enumerate().try_for_each(|(at, value)| row.set(at, value))?;
        Ok(Some(row))
    }
}

impl Drop for Statement {
    fn drop(&mut self) {
        Garbage::Statement(Rc::clone(&self.connection), self.raw).defer();
    }
}
