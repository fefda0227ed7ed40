//! The global allocator: the system allocator, except that a process can give each large buffer a mapping of its own.
//!
//! glibc's `M_MMAP_THRESHOLD` cannot do this, because glibc maps a buffer only if no free part of the heap fits it. Large buffers
//! then fill the free parts, small allocations extend the heap, and each period of large writes leaves a larger heap.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ptr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// Size from which a buffer is large. Rounding up to whole pages of 4 KiB then wastes at most 3 %. Pages of 64 KiB waste up to half.
const LARGE_BYTES_MIN: usize = 128 << 10;

/// Size and alignment of the header that precedes each large buffer and holds its [`Origin`].
const HEADER_BYTES: usize = 16;

static MAPS_LARGE_BUFFERS: AtomicBool = AtomicBool::new(false);

/// The allocator of the `shoal` program.
#[derive(Debug)]
pub struct Allocator;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Heap,
    Mapping,
}

/// Keeps all later large buffers out of the heap. Existing buffers remain valid.
/// A worker does not call this, because each mapping would add page faults to a request.
pub(crate) fn map_large_buffers() {
    MAPS_LARGE_BUFFERS.store(true, Relaxed);
}

// SAFETY: the layout alone decides whether a buffer has a header, and the header decides who releases the buffer.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees a size above zero.
        unsafe { if is_large(layout) { allocate_large(layout.size(), System::alloc) } else { System.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees a size above zero. A new mapping contains only zeros.
        unsafe { if is_large(layout) { allocate_large(layout.size(), System::alloc_zeroed) } else { System.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn dealloc(&self, buffer: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees that `buffer` was allocated with `layout`.
        unsafe { if is_large(layout) { release_large(buffer, layout.size()) } else { System.dealloc(buffer, layout) } }
    }

    #[inline]
    unsafe fn realloc(&self, buffer: *mut u8, old: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `buffer` was allocated with `old`, and that `new_size` is valid for its alignment.
        unsafe {
            let new = Layout::from_size_align_unchecked(new_size, old.align());
            if is_large(old) || is_large(new) { resize_large(buffer, old, new) } else { System.realloc(buffer, old, new_size) }
        }
    }
}

#[inline]
fn is_large(layout: Layout) -> bool {
    layout.size() >= LARGE_BYTES_MIN && layout.align() <= HEADER_BYTES
}

fn with_header(size: usize) -> Option<Layout> {
    Layout::from_size_align(size + HEADER_BYTES, HEADER_BYTES).ok()
}

/// Also uses the heap if the process has reached its limit of mappings.
#[cold]
unsafe fn allocate_large(size: usize, from_heap: unsafe fn(&System, Layout) -> *mut u8) -> *mut u8 {
    let Some(whole) = with_header(size) else { return ptr::null_mut() };
    // SAFETY: both sources return a new, aligned block of `whole.size()` bytes, which begins with the header.
    unsafe {
        let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        let mapping = MAPS_LARGE_BUFFERS.load(Relaxed).then(|| libc::mmap(ptr::null_mut(), whole.size(), access, kind, -1, 0));
        let (block, origin) = match mapping {
            Some(mapping) if mapping != libc::MAP_FAILED => (mapping.cast::<u8>(), Origin::Mapping),
            _ => (from_heap(&System, whole), Origin::Heap),
        };
        if block.is_null() {
            return block;
        }
        block.cast::<Origin>().write(origin);
        block.add(HEADER_BYTES)
    }
}

/// The block that contains `buffer`, which must be a large buffer of `size` bytes.
unsafe fn block_of(buffer: *mut u8, size: usize) -> (*mut u8, Layout, Origin) {
    // SAFETY: `allocate_large` has written the header, and `with_header` has accepted this size.
    unsafe {
        let block = buffer.sub(HEADER_BYTES);
        (block, Layout::from_size_align_unchecked(size + HEADER_BYTES, HEADER_BYTES), block.cast::<Origin>().read())
    }
}

#[cold]
unsafe fn release_large(buffer: *mut u8, size: usize) {
    // SAFETY: the caller owns the buffer, and its whole block returns to its origin.
    unsafe {
        match block_of(buffer, size) {
            (block, whole, Origin::Heap) => System.dealloc(block, whole),
            (block, whole, Origin::Mapping) => _ = libc::munmap(block.cast(), whole.size()),
        }
    }
}

/// At least one of the layouts is large. After a failure, `buffer` remains valid.
#[cold]
unsafe fn resize_large(buffer: *mut u8, old: Layout, new: Layout) -> *mut u8 {
    // SAFETY: the caller owns the buffer. A resized block keeps its header, and a copy is no longer than either buffer.
    unsafe {
        if let Some(wanted) = with_header(new.size()).filter(|_| is_large(old) && is_large(new)) {
            let block = match block_of(buffer, old.size()) {
                (block, whole, Origin::Heap) => System.realloc(block, whole, wanted.size()),
                (block, whole, Origin::Mapping) => libc::mremap(block.cast(), whole.size(), wanted.size(), libc::MREMAP_MAYMOVE).cast(),
            };
            if !block.is_null() && block.cast() != libc::MAP_FAILED {
                return block.add(HEADER_BYTES);
            }
        }
        let copy = Allocator.alloc(new);
        if !copy.is_null() {
            ptr::copy_nonoverlapping(buffer, copy, old.size().min(new.size()));
            Allocator.dealloc(buffer, old);
        }
        copy
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    const SIZES: [usize; 5] = [1, LARGE_BYTES_MIN - 1, LARGE_BYTES_MIN, LARGE_BYTES_MIN + 1, 3 * LARGE_BYTES_MIN];

    fn check_every_resize(expected: Origin) {
        let pattern: Vec<u8> = (1..=251).cycle().take(SIZES[4]).collect();
        for (from, to) in SIZES.into_iter().flat_map(|from| SIZES.map(|to| (from, to))) {
            for align in [1, HEADER_BYTES, 4096] {
                let [old, new] = [from, to].map(|size| Layout::from_size_align(size, align).unwrap());
                // SAFETY: each access stays within the current size of the buffer.
                unsafe {
                    let buffer = Allocator.alloc_zeroed(old);
                    assert!(slice::from_raw_parts(buffer, from) == vec![0; from], "{old:?}");
                    buffer.copy_from(pattern.as_ptr(), from);
                    assert!(Allocator.realloc(buffer, old, 1 << 60).is_null(), "{old:?}");
                    let buffer = Allocator.realloc(buffer, old, to);
                    assert!(pattern.starts_with(slice::from_raw_parts(buffer, from.min(to))), "{old:?} to {to}");
                    assert_eq!(buffer.addr() % align, 0);
                    assert!(!is_large(new) || block_of(buffer, to).2 == expected, "{old:?} to {to}");
                    buffer.write_bytes(0xff, to);
                    Allocator.dealloc(buffer, new);
                }
            }
        }
    }

    /// One test, because the setting belongs to the process.
    #[test]
    fn large_buffers_leave_the_heap_on_request_and_keep_their_contents() {
        check_every_resize(Origin::Heap);
        let layout = Layout::new::<[u8; LARGE_BYTES_MIN]>();
        // SAFETY: the buffer is released once, with its layout.
        unsafe {
            let earlier = Allocator.alloc(layout);
            map_large_buffers();
            assert_eq!(block_of(earlier, layout.size()).2, Origin::Heap);
            Allocator.dealloc(earlier, layout);
        }
        check_every_resize(Origin::Mapping);
    }
}
