//! Exports of the core module, with which a build prepares the memory that every sandbox starts from. No import is available to them.

use std::{cell::RefCell, ffi::CString, sync::Once};

use rquickjs::{CatchResultExt, Function};

use crate::{binding::Bytes, compression, crypto, interpreter, io, mounts, preload, sqlite, system, text};

/// Bytes, or the text of an error.
#[repr(C)]
struct Reply {
    start: *const u8,
    length: usize,
    has_failed: u32,
}

thread_local! {
    static ARGUMENTS: RefCell<Vec<Vec<u8>>> = RefCell::default();
}

/// Returns where the caller writes the next argument of another export.
#[unsafe(no_mangle)]
extern "C" fn shoal_argument(length: usize) -> *mut u8 {
    let mut bytes = vec![0; length];
    let start = bytes.as_mut_ptr();
    ARGUMENTS.with_borrow_mut(|all| all.push(bytes));
    start
}

/// Takes a file name and a script, and returns its bytecode.
#[unsafe(no_mangle)]
extern "C" fn shoal_compile() -> Box<Reply> {
    let [name, source] = ARGUMENTS.take().try_into().expect("two arguments");
    reply(interpreter::compile(&CString::new(name).unwrap_or_default(), &source))
}

/// Takes the bytecode of a function, and calls that with the host and the second argument.
#[unsafe(no_mangle)]
extern "C" fn shoal_evaluate() -> Box<Reply> {
    static INSTALLED: Once = Once::new();
    let host = interpreter::host();
    INSTALLED.call_once(|| {
        let parts = [
            interpreter::install,
            system::install,
            mounts::install,
            text::install,
            compression::install,
            crypto::install,
            io::install,
            preload::install,
            sqlite::install,
        ];
        parts.iter().for_each(|install| install(&host));
    });
    let [bytecode, data] = ARGUMENTS.take().try_into().expect("two arguments");
    let function = interpreter::evaluate(&bytecode).and_then(Function::from_value);
    drop(bytecode);
    reply(function.and_then(|function| function.call((host, Bytes(data)))).map(|()| &[][..]))
}

fn reply(result: rquickjs::Result<&'static [u8]>) -> Box<Reply> {
    let has_failed = result.is_err().into();
    let bytes = result.catch(&interpreter::context()).unwrap_or_else(|error| error.to_string().leak().as_bytes());
    Box::new(Reply { start: bytes.as_ptr(), length: bytes.len(), has_failed })
}
