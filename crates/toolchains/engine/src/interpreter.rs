//! The one context of QuickJS, and the calls into the runtime.

use std::{ffi::CStr, sync::Once};

use rquickjs::{CatchResultExt, Context, Ctx, Function, Runtime, Value, function::IntoArgs, qjs};

use crate::{
    allocator::Aborting,
    binding::{Input, Object, export},
    sampling,
};

unsafe extern "C" {
    /// Added by recipes/javascript/quickjs.py: each job runs with the value that this had when the job was requested.
    static mut js_async_context: qjs::JSValue;

    /// Added by recipes/javascript/quickjs.py. `JS_ComputeMemoryUsage` would visit every object.
    fn shoal_heap_bytes(context: *mut qjs::JSContext) -> usize;

    // From recipes/javascript/hashing.c.
    fn shoal_draw_hash_keys(context: *mut qjs::JSContext);
    fn shoal_chain_length(context: *mut qjs::JSContext, table: qjs::JSValue, bucket: u32) -> i32;
}

thread_local! {
    /// The functions of the engine, and the hooks that the runtime adds.
    static HOST: Object = create();
}

fn create() -> Object {
    let runtime = Runtime::new_with_alloc(Aborting).expect("there is memory");
    runtime.set_host_promise_rejection_tracker(Some(Box::new(|_, promise, reason, is_handled| {
        // On a full stack the rejection stays unreported.
        let _ = hook("rejected").call::<_, ()>((retain(promise.as_raw()), retain(reason.as_raw()), is_handled)).catch(&context());
    })));
    let owner = Box::leak(Box::new(Context::full(&runtime).expect("there is memory")));
    // SAFETY: the context is leaked, and there is one thread.
    Object::new(unsafe { Ctx::from_raw(owner.as_raw()) }).expect("there is memory")
}

pub fn host() -> Object {
    HOST.with(Object::clone)
}

pub fn context() -> Ctx<'static> {
    HOST.with(|host| host.ctx().clone())
}

fn retain(live: qjs::JSValue) -> Value<'static> {
    // SAFETY: the caller holds a reference to the value.
    unsafe { Value::from_raw(context(), qjs::JS_DupValue(context().as_raw().as_ptr(), live)) }
}

pub fn hook(name: &str) -> Function<'static> {
    HOST.with(|host| host.get(name)).expect("the runtime has set its hooks")
}

/// Only sandboxes call this, never the build. The runtime catches all errors of the program.
pub fn call(name: &str, arguments: impl IntoArgs<'static>) {
    static FIRST_CALL: Once = Once::new();
    FIRST_CALL.call_once(|| {
        // Sandboxes that start from a preloaded image keep its keys, which never leave the node.
        // SAFETY: the context is alive, and no JavaScript is running before the first call.
        unsafe { shoal_draw_hash_keys(context().as_raw().as_ptr()) };
        sampling::start(hook("runningFunctions"));
    });
    if let Err(error) = hook(name).call::<_, ()>(arguments).catch(&context()) {
        panic!("the runtime has failed in `{name}`: {error}");
    }
}

/// The bytecode of a script.
pub fn compile(name: &CStr, source: &[u8]) -> rquickjs::Result<&'static [u8]> {
    let (raw, terminated, mut length) = (context().as_raw().as_ptr(), [source, &[0]].concat(), 0);
    // SAFETY: the context is alive, the source ends with a zero, and the buffer of the result is never freed.
    unsafe {
        let script = qjs::JS_Eval(raw, terminated.as_ptr().cast(), source.len() as _, name.as_ptr(), qjs::JS_EVAL_FLAG_COMPILE_ONLY as _);
        let start = qjs::JS_WriteObject(raw, &raw mut length, checked(script)?, qjs::JS_WRITE_OBJ_BYTECODE as _);
        if start.is_null() { Err(rquickjs::Error::Exception) } else { Ok(std::slice::from_raw_parts(start, length as usize)) }
    }
}

/// Runs a result of [`compile`].
pub fn evaluate(bytecode: &[u8]) -> rquickjs::Result<Value<'static>> {
    let raw = context().as_raw().as_ptr();
    // SAFETY: the context is alive, and each call takes over the result of the one before.
    unsafe {
        let script = checked(qjs::JS_ReadObject(raw, bytecode.as_ptr(), bytecode.len() as _, qjs::JS_READ_OBJ_BYTECODE as _))?;
        Ok(Value::from_raw(context(), checked(qjs::JS_EvalFunction(raw, script))?))
    }
}

fn checked(value: qjs::JSValue) -> rquickjs::Result<qjs::JSValue> {
    // SAFETY: it reads only the tag.
    if unsafe { qjs::JS_IsException(value) } { Err(rquickjs::Error::Exception) } else { Ok(value) }
}

fn run_jobs() -> rquickjs::Result<()> {
    let mut current = context().as_raw().as_ptr();
    // SAFETY: the context is alive.
    let runtime = unsafe { qjs::JS_GetRuntime(current) };
    loop {
        // SAFETY: so is its runtime.
        match unsafe { qjs::JS_ExecutePendingJob(runtime, &raw mut current) } {
            0 => return Ok(()),
            ..0 => return Err(rquickjs::Error::Exception),
            _ => {}
        }
    }
}

/// A collection writes to every object, so a preloaded sandbox would copy most pages of its image. This postpones the next collection
/// as QuickJS does after an automatic collection.
fn collect_garbage() {
    // SAFETY: the context and its runtime are alive, and the statistics are plain numbers.
    unsafe {
        let (runtime, mut usage) = (qjs::JS_GetRuntime(context().as_raw().as_ptr()), std::mem::zeroed());
        qjs::JS_RunGC(runtime);
        qjs::JS_ComputeMemoryUsage(runtime, &raw mut usage);
        qjs::JS_SetGCThreshold(runtime, (usage.malloc_size * 3 / 2).try_into().unwrap_or(qjs::size_t::MAX));
    }
}

pub fn install(host: &Object) {
    export!(host, evaluate(bytecode: Input) { evaluate(&bytecode)? });
    // SAFETY: the context is alive.
    export!(host, limitStack(bytes: u32) { unsafe { qjs::JS_SetMaxStackSize(qjs::JS_GetRuntime(context().as_raw().as_ptr()), bytes) } });
    export!(host, chainLength(table: Value<'static>, bucket: u32) {
        // SAFETY: the context and the value are alive.
        unsafe { shoal_chain_length(context().as_raw().as_ptr(), table.as_raw(), bucket) }
    });
    // SAFETY: the context is alive.
    export!(host, heapBytes() { unsafe { shoal_heap_bytes(context().as_raw().as_ptr()) as f64 } });
    export!(host, collectGarbage() { collect_garbage() });
    export!(host, runJobs() { run_jobs()? });
    // SAFETY: there is one thread, and the variable owns one reference.
    export!(host, scope() { retain(unsafe { js_async_context }) });
    export!(host, swapScope(next: Value<'static>) {
        // SAFETY: as above. The reference of `next` passes to the variable, and the earlier one to the result.
        unsafe {
            let owned = qjs::JS_DupValue(context().as_raw().as_ptr(), next.as_raw());
            Value::from_raw(context(), (&raw mut js_async_context).replace(owned))
        }
    });
}
