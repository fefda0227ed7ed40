//! Linked into every program. It sets the working directory, which wasi-libc does not take from the host.

#![no_std]

use core::ffi::{c_char, c_int};

unsafe extern "C" {
    fn chdir(path: *const c_char) -> c_int;
}

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = enter_app;

/// Without `files` or a Volume in `/app`, the call fails, and the working directory remains `/`.
extern "C" fn enter_app() {
    // SAFETY: the path ends with a zero byte.
    unsafe { chdir(c"/app".as_ptr()) };
}
