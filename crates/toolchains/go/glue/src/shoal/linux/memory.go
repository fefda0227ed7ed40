package linux

import (
	"runtime"
	"slices"
	"sync"
	"syscall"
	"unsafe"
)

const (
	mapFixed, mapAnonymous = 0x10, 0x20

	pageBytes = 64 << 10
	// The least that is requested from the runtime. A spare range of twice this size is returned, for Go's heap.
	batchBytes = 1 << 20
)

type pageRange struct{ start, end uintptr }

// The allocator of libc maps two pages and unmaps the second. The runtime's own list would leave a hole each time, because
// it hands out the end of a range.
var (
	// Zeroed, sorted, and never adjacent.
	spare     []pageRange
	spareLock sync.Mutex
)

// MmapPtr cannot map files, and SQLite then reads them. The exception is a WAL index, which needs no file behind it: a
// process maps it once for all connections, and rebuilds it when the first connection opens.
func MmapPtr(fd int, _ int64, _ unsafe.Pointer, length uintptr, _, flags int) (unsafe.Pointer, error) {
	switch {
	case length == 0 || flags&mapFixed != 0:
		return nil, syscall.EINVAL
	case flags&mapAnonymous == 0 && !walIndexes[fd]:
		return nil, syscall.ENODEV
	case length >= 1<<32:
		return nil, syscall.ENOMEM
	}
	if start := takePages(roundToPages(length)); start != 0 {
		return unsafe.Pointer(start), nil
	}
	return nil, syscall.ENOMEM
}

func MunmapPtr(start unsafe.Pointer, length uintptr) error {
	if start == nil || length == 0 || uintptr(start)%pageBytes != 0 {
		return syscall.EINVAL
	}
	length = roundToPages(length)
	clear(bytesAt(uintptr(start), length))
	spareLock.Lock()
	defer spareLock.Unlock()
	index := addSpare(uintptr(start), length)
	if merged := spare[index]; merged.end-merged.start >= 2*batchBytes {
		spare = slices.Delete(spare, index, index+1)
		runtime.ShoalFreePages(unsafe.Pointer(merged.start), merged.end-merged.start)
	}
	return nil
}

// Madvise cannot return pages, because the memory of a sandbox never shrinks.
func Madvise(pages []byte, advice int) error {
	const dontNeed = 4
	if advice == dontNeed {
		clear(pages)
	}
	return nil
}

func roundToPages(length uintptr) uintptr { return (length + pageBytes - 1) &^ (pageBytes - 1) }

// takePages returns 0 at the memory limit.
func takePages(length uintptr) uintptr {
	spareLock.Lock()
	defer spareLock.Unlock()
	index := slices.IndexFunc(spare, func(pages pageRange) bool { return pages.end-pages.start >= length })
	if index < 0 {
		batch := runtime.ShoalAllocatePages(max(length, batchBytes))
		if batch == nil {
			return 0
		}
		index = addSpare(uintptr(batch), max(length, batchBytes))
	}
	start := spare[index].start
	if spare[index].start += length; spare[index].start == spare[index].end {
		spare = slices.Delete(spare, index, index+1)
	}
	return start
}

// addSpare merges a range with its neighbors, and returns the index of the result.
func addSpare(start, length uintptr) int {
	merged, first := pageRange{start, start + length}, 0
	for first < len(spare) && spare[first].end < start {
		first++
	}
	next := first
	for ; next < len(spare) && spare[next].start <= merged.end; next++ {
		merged = pageRange{min(merged.start, spare[next].start), max(merged.end, spare[next].end)}
	}
	spare = slices.Replace(spare, first, next, merged)
	return first
}
