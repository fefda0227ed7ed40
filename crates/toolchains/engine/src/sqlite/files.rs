//! The system calls of SQLite, which the file system of the runtime serves. The caller is recipes/javascript/sqlite.c.

use std::{
    ffi::{c_char, c_int},
    ptr, slice,
};

use rquickjs::{FromJs, IntoJs, Value};

use super::ffi;
use crate::{
    binding::{Bytes, Input},
    interpreter::{context, hook},
};

/// `EIO` and `ERANGE` of WASI.
const IO_ERROR: c_int = 29;
const RANGE_ERROR: c_int = 68;

/// Returns the number that the runtime returns, or the length of the bytes that it returns for `output`.
#[unsafe(no_mangle)]
unsafe extern "C" fn shoal_file_call(
    name: *const c_char,
    path: *const c_char,
    descriptor: c_int,
    number: f64,
    input: *const u8,
    output: *mut u8,
    length: usize,
) -> c_int {
    let context = context();
    // SAFETY: the texts are null or end with a zero, and a buffer is null or has `length` bytes.
    let call = || unsafe {
        let file = ffi::text(path).map_or_else(|| descriptor.into_js(&context), |path| path.into_js(&context))?;
        let data = if input.is_null() {
            length.into_js(&context)
        } else {
            Bytes(slice::from_raw_parts(input, length).to_vec()).into_js(&context)
        }?;
        let result: Value<'static> = hook("sqliteFile").call((ffi::text(name), file, number, data))?;
        if let Some(number) = result.as_number() {
            return Ok(number as c_int);
        }
        let bytes = Input::from_js(&context, result)?;
        if output.is_null() || bytes.len() > length {
            return Ok(-RANGE_ERROR);
        }
        ptr::copy_nonoverlapping(bytes.as_ptr(), output, bytes.len());
        rquickjs::Result::Ok(bytes.len() as c_int)
    };
    // The runtime reports the errors of files as numbers, so this is a full stack.
    call().unwrap_or_else(|_| {
        context.catch();
        -IO_ERROR
    })
}
