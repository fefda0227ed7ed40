//! Reports the stack of JavaScript while the node records a profile. `profile.rs` of the node's runtime has the protocol.

use std::{
    cell::OnceCell,
    ffi::{c_int, c_void},
};

use rquickjs::{CatchResultExt, Function, qjs};
use wasip3::clocks::monotonic_clock;

use crate::system::{PRINT_BYTES_MAX, print};

/// During a profile, the resolution of the clock is this number plus the samples that are due.
const PROFILING_RESOLUTION: u64 = 500;

const MARK_END: &str = "\x1b\\";

thread_local! {
    static RUNNING_FUNCTIONS: OnceCell<Function<'static>> = const { OnceCell::new() };
}

pub fn start(running_functions: Function<'static>) {
    let context = running_functions.ctx().as_raw().as_ptr();
    RUNNING_FUNCTIONS.with(|hook| hook.set(running_functions)).expect("sampling starts once");
    // SAFETY: the context and its runtime are alive.
    unsafe { qjs::JS_SetInterruptHandler(qjs::JS_GetRuntime(context), Some(sample_if_due), std::ptr::null_mut()) }
}

/// QuickJS calls this after every 10,000 branches and calls. Another result than 0 would stop the program.
extern "C" fn sample_if_due(_: *mut qjs::JSContext, _: *mut c_void) -> c_int {
    // Several samples are due only after a slow built-in function, whose caller may have returned. On a full stack the sample is lost too.
    if monotonic_clock::get_resolution() == PROFILING_RESOLUTION + 1
        && let Some(hook) = RUNNING_FUNCTIONS.with(|hook| hook.get().cloned())
        && let Ok(functions) = hook.call::<_, Vec<String>>(()).catch(hook.ctx())
    {
        let mut mark = "\x1b_shoal-stack 1".to_owned();
        for function in functions {
            if mark.len() + function.len() + MARK_END.len() >= PRINT_BYTES_MAX {
                break;
            }
            mark.extend(["\n", &function]);
        }
        let _ = print(2, (mark + MARK_END).as_bytes());
    }
    0
}
