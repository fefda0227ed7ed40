//! Ends the sandbox when its memory is full, so that the host names the limit. QuickJS would throw at any point, also inside the event loop.

use std::ffi::c_void;

use rquickjs::allocator::Allocator;

unsafe extern "C" {
    fn malloc(size: usize) -> *mut c_void;
    safe fn calloc(count: usize, size: usize) -> *mut c_void;
    fn realloc(block: *mut c_void, size: usize) -> *mut c_void;
    fn free(block: *mut c_void);
    fn malloc_usable_size(block: *mut c_void) -> usize;
}

pub struct Aborting;

/// Whether a block of this size could be allocated now.
pub fn has_room(bytes: usize) -> bool {
    // The compiler would otherwise remove the unused allocation, and assume that it succeeds.
    // SAFETY: `malloc` accepts any size.
    let block = std::hint::black_box(unsafe { malloc(bytes) });
    // SAFETY: the block is null or comes from `malloc`.
    unsafe { free(block) };
    !block.is_null()
}

fn granted(block: *mut c_void) -> *mut u8 {
    if block.is_null() { std::process::abort() } else { block.cast() }
}

// SAFETY: each method is the function of the C library with the same contract.
unsafe impl Allocator for Aborting {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        granted(unsafe { malloc(size) })
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        granted(calloc(count, size))
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        unsafe { free(block.cast()) }
    }

    unsafe fn realloc(&mut self, block: *mut u8, size: usize) -> *mut u8 {
        granted(unsafe { realloc(block.cast(), size) })
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        unsafe { malloc_usable_size(block.cast()) }
    }
}
