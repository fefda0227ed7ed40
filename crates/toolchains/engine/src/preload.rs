//! The exports with which a node runs the top level and copies the memory. They are bound by hand, because compiling the binding
//! generator would add minutes to the build of the engine.

use std::cell::Cell;

use futures::channel::oneshot;
use wit_bindgen::rt::async_support;

use crate::{
    binding::{Object, Text, export},
    interpreter, sqlite, system,
};

const PAGE_BYTES: usize = 1 << 16;

/// Makes cargo link again when the file changes.
const _: &str = include_str!("preload.wit");

#[link(wasm_import_module = "[export]$root")]
unsafe extern "C" {
    #[link_name = "[task-return]shoal-prepare"]
    fn return_from_prepare(is_error: bool, text: *const u8, length: usize);
}

thread_local! {
    /// Takes the reason why the memory must not be copied, if there is one.
    static OUTCOME: Cell<Option<oneshot::Sender<Option<Text>>>> = const { Cell::new(None) };
    static MEMORY_RANGE: Cell<[usize; 2]> = const { Cell::new([0, 0]) };
}

pub fn install(host: &Object) {
    export!(host, prepared(obstacle: Option<Text>) { drop(OUTCOME.take().ok_or("the sandbox is not preparing")?.send(obstacle)) });
}

#[unsafe(export_name = "[async-lift]shoal-prepare")]
extern "C" fn prepare() -> i32 {
    wit_bindgen::rt::run_ctors_once();
    async_support::start_task(async {
        let (sender, outcome) = oneshot::channel();
        OUTCOME.set(Some(sender));
        interpreter::call("prepare", ());
        let obstacle = outcome.await.expect("the sender is dropped only by sending");
        system::close_handles();
        sqlite::reseed();
        let text = obstacle.as_ref().map_or("", |text| &text.0);
        // SAFETY: the arguments are a flattened `result<_, string>`, which the host copies during the call.
        unsafe { return_from_prepare(obstacle.is_some(), text.as_ptr(), text.len()) }
    })
}

#[unsafe(export_name = "[callback][async-lift]shoal-prepare")]
unsafe extern "C" fn continue_prepare(event: u32, waitable: u32, code: u32) -> u32 {
    // SAFETY: the host calls this only for the task that `prepare` has started.
    unsafe { async_support::callback(event, waitable, code) }
}

/// One page, or an empty list after the last page. The list is the memory itself, so nothing is copied or freed.
#[unsafe(export_name = "shoal-memory")]
extern "C" fn memory(page: usize) -> *const [usize; 2] {
    MEMORY_RANGE.set(if page < system::memory_bytes() / PAGE_BYTES { [page * PAGE_BYTES, PAGE_BYTES] } else { [0, 0] });
    MEMORY_RANGE.with(Cell::as_ptr)
}
