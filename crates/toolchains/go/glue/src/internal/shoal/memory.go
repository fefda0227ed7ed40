package shoal

import "unsafe"

// The host allocates where Go must neither switch goroutines nor read a clock, so it cannot have the heap.
var (
	// The stack and the state of the adapter for WASI 0.1, which it takes before the first task.
	adapterMemory [(128<<10 + 64) / 8]uint64
	// Lists that a call returns at once. The host copies at most this much in one call.
	callMemory [256 << 10 / 8]uint64
	// Addresses and texts of errors, which arrive with events. It is used as a ring.
	eventMemory [64 << 10 / 8]uint64

	adapterUsed, callUsed, eventUsed uint32
	isInCall                         bool
)

//go:wasmexport cabi_realloc
//go:nosplit
func allocate(_, _, _, size uint32) uint32 {
	memory, used := eventMemory[:], &eventUsed
	if lastID == 0 {
		memory, used = adapterMemory[:], &adapterUsed
	} else if isInCall {
		memory, used = callMemory[:], &callUsed
	}
	words := (size + 7) / 8
	if used == &eventUsed && eventUsed+words >= uint32(len(memory)) {
		eventUsed = 0
	}
	start := *used
	*used += words
	if *used >= uint32(len(memory)) {
		// The host refuses this address, and ends the sandbox.
		return 0xfffffff8
	}
	return uint32(uintptr(unsafe.Pointer(&memory[start])))
}

// A result has room for what any call of the host returns. Its fields are read by their offsets in the canonical ABI.
type result [5]uint64

// returned makes a call whose result has lists, and copies them: another goroutine may run at any allocation.
func returned(call func(*result)) (*result, lists) {
	value := new(result)
	for isInCall {
		Settle()
	}
	isInCall, callUsed = true, 0
	call(value)
	base := unsafe.Pointer(&callMemory)
	copied := lists{string(unsafe.Slice((*byte)(base), callUsed*8)), address(base)}
	isInCall = false
	return value, copied
}

// lists is a copy of memory that the host has filled.
type lists struct {
	bytes string
	base  uint32
}

func (l lists) text(start, length uint32) string {
	if length == 0 {
		return ""
	}
	return l.bytes[start-l.base:][:length]
}

func (l lists) word(at uint32) uint32 {
	bytes := l.text(at, 4)
	return uint32(bytes[0]) | uint32(bytes[1])<<8 | uint32(bytes[2])<<16 | uint32(bytes[3])<<24
}

func (r *result) bytes() *[40]byte { return (*[40]byte)(unsafe.Pointer(r)) }

func (r *result) tag(offset int) byte { return r.bytes()[offset] }

func (r *result) word(offset int) uint32 { return *(*uint32)(unsafe.Pointer(&r.bytes()[offset])) }

// eventBytes copies a list that has arrived with an event.
func eventBytes(start, length uint32) string {
	base := unsafe.Pointer(&eventMemory)
	if start < address(base) || start+length > address(base)+uint32(unsafe.Sizeof(eventMemory)) {
		base = unsafe.Pointer(&callMemory)
	}
	return string(unsafe.Slice((*byte)(unsafe.Add(base, start-address(base))), length))
}

// optionalText reads an option<string> that has arrived with an event.
func (r *result) optionalText(offset int) string {
	if r.tag(offset) == 0 {
		return ""
	}
	return eventBytes(r.word(offset+4), r.word(offset+8))
}

func address(pointer unsafe.Pointer) uint32 { return uint32(uintptr(pointer)) }

// What is stored here escapes to the heap.
var escaped *byte

// heapAddress makes the compiler allocate the bytes where they do not move. The caller must keep them alive.
func heapAddress(first *byte) uint32 {
	escaped = first
	return address(unsafe.Pointer(first))
}
