//! Values between SQLite and JavaScript.

use std::slice;

use rquickjs::{BigInt, Ctx, FromJs, IntoJs, Result, TypedArray, Value};

use super::ffi;
use crate::{
    binding::{Input, Text},
    interpreter::context,
};

/// `Number.MAX_SAFE_INTEGER`.
const EXACT_INTEGER_MAX: u64 = (1 << 53) - 1;

/// A parameter, or the result of a function. The runtime has checked its type and its range.
pub enum Given {
    Null,
    Integer(i64),
    Float(f64),
    Text(Text),
    Blob(Input),
}

impl FromJs<'static> for Given {
    fn from_js(context: &Ctx<'static>, value: Value<'static>) -> Result<Self> {
        Ok(match value.as_number() {
            Some(number) => Self::Float(number),
            None if value.is_null() || value.is_undefined() => Self::Null,
            None if value.is_big_int() => Self::Integer(BigInt::from_value(value)?.to_i64()?),
            None if value.is_string() => Self::Text(Text::from_js(context, value)?),
            None => Self::Blob(Input::from_js(context, value)?),
        })
    }
}

/// A `bigint` if the program wants that, or if a number would lose digits.
pub fn integer(value: i64, wants_bigint: bool) -> Result<Value<'static>> {
    if wants_bigint || value.unsigned_abs() > EXACT_INTEGER_MAX {
        Value::new_big_int(context(), value)
    } else {
        Ok(Value::new_number(context(), value as f64))
    }
}

/// # Safety
/// `value` is a column of the current row, or an argument of the current call.
pub unsafe fn to_javascript(value: *mut ffi::Value, wants_bigint: bool) -> Result<Value<'static>> {
    // SAFETY: the caller's promise. The bytes are copied before SQLite runs again.
    unsafe {
        let bytes = |start: *const u8| {
            // SQLite is out of memory. An empty value in place of the real value could be written back.
            if start.is_null() {
                std::process::abort();
            }
            slice::from_raw_parts(start, ffi::sqlite3_value_bytes(value) as usize)
        };
        match ffi::sqlite3_value_type(value) {
            ffi::INTEGER => integer(ffi::sqlite3_value_int64(value), wants_bigint),
            ffi::FLOAT => Ok(Value::new_float(context(), ffi::sqlite3_value_double(value))),
            ffi::TEXT => (&*String::from_utf8_lossy(bytes(ffi::sqlite3_value_text(value)))).into_js(&context()),
            ffi::BLOB => {
                let blob = if ffi::sqlite3_value_bytes(value) == 0 { &[] } else { bytes(ffi::sqlite3_value_blob(value)) };
                TypedArray::<u8>::new_copy(context(), blob).map(TypedArray::into_value)
            }
            _ => Ok(Value::new_null(context())),
        }
    }
}
