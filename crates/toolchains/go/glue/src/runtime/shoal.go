package runtime

import "unsafe"

// The goroutine of the host's call while others run, and when the next timer was due as they ended.
var (
	shoalCaller guintptr
	shoalDue    int64
)

// ShoalHint is a line that follows the message of a fatal panic.
var ShoalHint string

// ShoalAwaitIdle returns when no other goroutine can run, with the time of the next timer or 0.
func ShoalAwaitIdle() int64 {
	shoalCaller.set(getg())
	gopark(nil, nil, waitReasonZero, traceBlockGeneric, 1)
	return shoalDue
}

func beforeIdle(_, pollUntil int64) (*g, bool) {
	caller := shoalCaller.ptr()
	shoalCaller, shoalDue = 0, pollUntil
	return caller, false
}

// ShoalNow reads the clock of timers.
func ShoalNow() int64 { return nanotime() }

// ShoalCause points to the number of the request for which this goroutine works. New goroutines inherit it.
func ShoalCause() *uint32 { return &getg().shoalCause }

// ShoalInitialize initializes all packages.
func ShoalInitialize() { doInit(firstmoduledata.inittasks) }

// ShoalMain calls the function main of the program.
func ShoalMain() {
	// The linker does not know its address when it lays down the runtime.
	indirect := main_main
	indirect()
}

// ShoalExit ends the program.
func ShoalExit(code int32) { exit(code) }

// ShoalKeepsRunning reports whether the node keeps waking the program between requests.
func ShoalKeepsRunning() bool { return gogetenv("SHOAL_KEEP_RUNNING") != "" }

// ShoalAllocatePages returns zeroed pages outside of the garbage-collected heap, or nil.
func ShoalAllocatePages(bytes uintptr) (start unsafe.Pointer) {
	// Growing the stack of a goroutine may need the same lock.
	systemstack(func() {
		lock(&memlock)
		start = memAlloc(bytes)
		unlock(&memlock)
	})
	return start
}

// ShoalFreePages takes back any range of the pages of ShoalAllocatePages.
func ShoalFreePages(start unsafe.Pointer, bytes uintptr) {
	systemstack(func() {
		lock(&memlock)
		memFree(start, bytes)
		unlock(&memlock)
	})
}
