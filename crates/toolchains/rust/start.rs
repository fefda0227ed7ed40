//! Linked into every program. It makes `/app` the directory of the project, in both ways in which programs refer to that.

#![no_std]

use core::ffi::{c_char, c_int, c_void};

/// The project on the building machine, without a slash at the end.
const PROJECT: &[u8] = include_bytes!("project");

unsafe extern "C" {
    fn chdir(path: *const c_char) -> c_int;
}

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = enter_app;

/// wasi-libc does not take the working directory from the host. Without `files` or a Volume in `/app`, it remains `/`.
extern "C" fn enter_app() {
    // SAFETY: the path ends with a zero byte.
    unsafe { chdir(c"/app".as_ptr()) };
}

/// The relative path for a path in the project, which `env!("CARGO_MANIFEST_DIR")` has put into the program. Macros need the real value of
/// that variable, so the build cannot change it.
///
/// # Safety
/// `path` ends with a zero byte.
unsafe fn in_project(path: *const c_char) -> Option<*const c_char> {
    // SAFETY: `PROJECT` has no zero byte, so the comparison stops at the end of `path`.
    unsafe {
        let rest = (0..PROJECT.len()).all(|index| *path.add(index) as u8 == PROJECT[index]).then(|| path.add(PROJECT.len()))?;
        match *rest as u8 {
            b'/' if *rest.add(1) != 0 => Some(rest.add(1)),
            b'/' | 0 => Some(c".".as_ptr()),
            _ => None,
        }
    }
}

/// Repeats a failed call with the relative path. The linker gets `--wrap` for each function.
macro_rules! wrap {
    ($($wrapper:ident = $real:ident($($argument:ident: $kind:ty),*) -> $failure:literal;)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $wrapper(path: *const c_char, $($argument: $kind),*) -> isize {
            unsafe extern "C" {
                fn $real(path: *const c_char, $($argument: $kind),*) -> isize;
            }
            // SAFETY: the caller follows the rules of the real function.
            unsafe {
                let result = $real(path, $($argument),*);
                if result == $failure && let Some(relative) = in_project(path) { $real(relative, $($argument),*) } else { result }
            }
        }
    )*};
}

wrap! {
    __wrap_open = __real_open(flags: c_int, more: *mut c_void) -> -1;
    __wrap_stat = __real_stat(status: *mut c_void) -> -1;
    __wrap_lstat = __real_lstat(status: *mut c_void) -> -1;
    __wrap_opendir = __real_opendir() -> 0;
    __wrap_realpath = __real_realpath(resolved: *mut c_char) -> 0;
}
