// Package shoal connects a Go program to WASI 0.3. The host calls it before any package is initialized, so the variables
// of its event loop have no initializers.
//
// WebAssembly has one thread, and Go does not preempt there: nothing here needs a lock.
package shoal

import (
	"runtime"
	"syscall"
)

// Handler answers a request. Package net/http sets it.
var Handler func(*Exchange)

var (
	isJob       bool
	initialized chan struct{}
)

// IsJob reports whether the program runs as a Job.
func IsJob() bool { return isJob }

//go:wasmexport [async-lift]wasi:http/handler@0.3.0#handle
func handle(request uint32) uint32 {
	exchange := &Exchange{task: newTask(), request: request, users: 1}
	start(exchange.task)
	go func() {
		*runtime.ShoalCause() = exchange.task.id
		<-initialized
		if Handler == nil {
			Fail("the program does not import net/http, so it can only be the source of a Job")
		}
		// Overdue timers, and the goroutines that they wake, run first: a request must not find what they remove.
		Settle()
		growStack(false)
		Handler(exchange)
	}()
	return exchange.task.turn()
}

//go:wasmexport [async-lift]wasi:cli/run@0.3.0#run
func run() uint32 {
	isJob = true
	job := newTask()
	start(job)
	return job.turn()
}

//go:wasmexport [callback][async-lift]wasi:http/handler@0.3.0#handle
func continueHandle(event, handle, code uint32) uint32 { return resume(event, handle, code) }

//go:wasmexport [callback][async-lift]wasi:cli/run@0.3.0#run
func continueRun(event, handle, code uint32) uint32 { return resume(event, handle, code) }

// growStack makes the stack 16 KiB while it is almost empty. A server would otherwise double it three times, and each
// time the runtime adjusts every frame. The argument keeps the compiler from removing the array.
//
//go:noinline
func growStack(isUsed bool) byte {
	if isUsed {
		var frame [10 << 10]byte
		frame[lastID] = 1
		return frame[callUsed]
	}
	return 0
}

// start runs the program, unless it runs already.
func start(first *task) {
	if initialized != nil {
		return
	}
	initialized, firstID = make(chan struct{}), first.id
	go func() {
		*runtime.ShoalCause() = first.id
		runtime.ShoalInitialize()
		close(initialized)
		runtime.ShoalMain()
		if !isJob {
			Fail("hint: main has returned; a server may need `args`, and a task belongs in a Job")
		}
		runtime.ShoalExit(0)
	}()
}

// Fail ends the sandbox with a line in its log.
func Fail(reason string) {
	syscall.ShoalPrintNote(reason + "\n" + runtime.ShoalHint)
	runtime.ShoalExit(1)
}
