//! Functions and aggregates that the program defines.

use std::ffi::{CString, c_int, c_void};

use rquickjs::{Error, Function, convert::List};

use super::{
    connection::{Connection, THROWN},
    ffi,
    values::{self, Given},
};
use crate::{
    binding::{Fallible, Handle, Object, Text, error_value, export},
    interpreter::context,
};

/// The name, the kind, the number of arguments and the flags.
type Signature = List<(Text, String, c_int, c_int)>;

/// Its function takes the arguments, a [`Phase`], and a number that identifies the group of an aggregate.
struct Definition {
    function: Function<'static>,
    wants_bigint: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Call,
    Step,
    Inverse,
    Value,
    Finish,
}

pub fn install(host: &Object) {
    export!(host, sqliteDefine(database: Handle<Connection>, signature: Signature, wants_bigint: bool, function: Function<'static>) {
        define(&database, signature, Definition { function, wants_bigint })?
    });
}

fn define(connection: &Connection, List((name, kind, arity, flags)): Signature, definition: Definition) -> Fallible<()> {
    let (name, flags) = (CString::new(name.0)?, flags | ffi::UTF8);
    // SAFETY: the connection is open. SQLite passes the definition to `destroy`, even if it fails.
    connection.run(|raw| unsafe {
        let (name, data) = (name.as_ptr(), Box::into_raw(Box::new(definition)).cast());
        match kind.as_str() {
            "scalar" => ffi::sqlite3_create_function_v2(raw, name, arity, flags, data, Some(call), None, None, destroy),
            "aggregate" => ffi::sqlite3_create_function_v2(raw, name, arity, flags, data, None, Some(step), Some(finish), destroy),
            _ => ffi::sqlite3_create_window_function(
                raw,
                name,
                arity,
                flags,
                data,
                Some(step),
                Some(finish),
                Some(value),
                Some(inverse),
                destroy,
            ),
        }
    })
}

// SAFETY: SQLite calls these six functions with the definition that `sqliteDefine` has given it.

unsafe extern "C" fn call(invocation: *mut ffi::Context, count: c_int, arguments: *mut *mut ffi::Value) {
    unsafe { invoke(invocation, Phase::Call, count, arguments) }
}

unsafe extern "C" fn step(invocation: *mut ffi::Context, count: c_int, arguments: *mut *mut ffi::Value) {
    unsafe { invoke(invocation, Phase::Step, count, arguments) }
}

unsafe extern "C" fn inverse(invocation: *mut ffi::Context, count: c_int, arguments: *mut *mut ffi::Value) {
    unsafe { invoke(invocation, Phase::Inverse, count, arguments) }
}

unsafe extern "C" fn value(invocation: *mut ffi::Context) {
    unsafe { invoke(invocation, Phase::Value, 0, std::ptr::null_mut()) }
}

unsafe extern "C" fn finish(invocation: *mut ffi::Context) {
    unsafe { invoke(invocation, Phase::Finish, 0, std::ptr::null_mut()) }
}

unsafe extern "C" fn destroy(definition: *mut c_void) {
    drop(unsafe { Box::from_raw(definition.cast::<Definition>()) });
}

/// # Safety
/// The arguments are from a call by SQLite.
unsafe fn invoke(invocation: *mut ffi::Context, phase: Phase, count: c_int, arguments: *mut *mut ffi::Value) {
    // SAFETY: the caller's promise. SQLite refuses to replace a function while a statement runs, and copies the result.
    unsafe {
        let Definition { function, wants_bigint } = &*ffi::sqlite3_user_data(invocation).cast();
        let group = if phase == Phase::Call { 0 } else { ffi::sqlite3_aggregate_context(invocation, 1).addr() };
        let arguments: Result<Vec<_>, _> = (0..count as usize).map(|at| values::to_javascript(*arguments.add(at), *wants_bigint)).collect();
        match arguments.and_then(|arguments| function.call((arguments, phase as u8, group as f64))) {
            Ok(_) if matches!(phase, Phase::Step | Phase::Inverse) => {}
            Ok(Given::Null) => ffi::sqlite3_result_null(invocation),
            Ok(Given::Integer(number)) => ffi::sqlite3_result_int64(invocation, number),
            Ok(Given::Float(number)) => ffi::sqlite3_result_double(invocation, number),
            Ok(Given::Text(Text(text))) => ffi::sqlite3_result_text(invocation, text.as_ptr(), text.len() as c_int, ffi::TRANSIENT),
            Ok(Given::Blob(bytes)) => ffi::sqlite3_result_blob(invocation, bytes.as_ptr(), bytes.len() as c_int, ffi::TRANSIENT),
            Err(error) => {
                keep_thrown(&error);
                ffi::sqlite3_result_error_code(invocation, ffi::ERROR);
            }
        }
    }
}

/// SQLite calls JavaScript again while it ends the statement, so the exception cannot stay pending. The first exception counts.
fn keep_thrown(error: &Error) {
    let thrown = if error.is_exception() { Some(context().catch()) } else { error_value(&context(), &error.to_string()).ok() };
    THROWN.set(THROWN.take().or(thrown));
}
