//! Ends the sandbox when its memory is full, so that the host names the limit. QuickJS would throw at any point, also inside the event loop.

use rquickjs::allocator::Allocator;

unsafe extern "C" {
    safe fn malloc(size: usize) -> *mut u8;
    safe fn calloc(count: usize, size: usize) -> *mut u8;
    fn realloc(block: *mut u8, size: usize) -> *mut u8;
    fn free(block: *mut u8);
    fn malloc_usable_size(block: *mut u8) -> usize;
}

pub struct Aborting;

/// Whether a block of this size could be allocated now.
pub fn has_room(bytes: usize) -> bool {
    // The compiler would otherwise remove the unused allocation, and assume that it succeeds.
    let block = std::hint::black_box(malloc(bytes));
    // SAFETY: the block is null or comes from `malloc`.
    unsafe { free(block) };
    !block.is_null()
}

fn granted(block: *mut u8) -> *mut u8 {
    if block.is_null() { std::process::abort() } else { block }
}

// SAFETY: each method is the function of the C library with the same contract.
unsafe impl Allocator for Aborting {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        granted(malloc(size))
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        granted(calloc(count, size))
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        unsafe { free(block) }
    }

    unsafe fn realloc(&mut self, block: *mut u8, size: usize) -> *mut u8 {
        granted(unsafe { realloc(block, size) })
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        unsafe { malloc_usable_size(block) }
    }
}
