package shoal

import (
	"errors"
	"runtime"
)

// Numbers of the component model's canonical ABI.
const (
	eventNone      = 0
	eventSubtask   = 1
	eventCancelled = 6

	subtaskReturned = 2

	copyBlocked   = 0xffffffff
	copyCompleted = 0
	copyDropped   = 1
)

// ErrStopped is the result of an operation whose channel `stop` was closed.
var ErrStopped = errors.New("the operation was stopped")

// An operation waits for one event of the host.
type operation struct {
	task *task
	done func(code uint32)
}

// By their handles.
var operations map[uint32]*operation

func (t *task) watch(handle uint32, done func(code uint32)) {
	if operations == nil {
		operations = map[uint32]*operation{}
	}
	operations[handle] = &operation{t, done}
	waitableJoin(handle, t.set)
}

func complete(handle, code uint32) {
	waiting := operations[handle]
	delete(operations, handle)
	waitableJoin(handle, 0)
	waiting.done(code)
}

// abandon completes an operation with what the host has done so far.
func abandon(handle uint32, cancel func(uint32) uint32) {
	// The host may have planned to resume the owner with this event, and Wasmtime traps if it then finds none.
	operations[handle].task.wake()
	waitableJoin(handle, 0)
	complete(handle, cancel(handle))
}

// whenCopied calls done after the read or write that has returned code.
func whenCopied(handle, code uint32, done func(code uint32)) {
	if code == copyBlocked {
		current.watch(handle, done)
	} else {
		done(code)
	}
}

// awaitCopy waits for the read or write that has returned code.
func awaitCopy(handle, code uint32, stop <-chan struct{}, cancel func(uint32) uint32) uint32 {
	if code != copyBlocked {
		return code
	}
	result := make(chan uint32, 1)
	current.watch(handle, func(code uint32) { result <- code })
	select {
	case code = <-result:
		return code
	case <-stop:
	}
	if len(result) == 0 {
		abandon(handle, cancel)
	}
	return <-result
}

// call makes an asynchronous call and returns whether it has a result. It runs in the task of the request that caused
// it, by which the host knows the trace and the depth of the call.
func call(stop <-chan struct{}, begin func() uint32) bool {
	owner := findTask(*runtime.ShoalCause())
	if owner == nil {
		owner = current
	}
	var subtask uint32
	result := make(chan uint32, 1)
	owner.do(func() {
		status := begin()
		if subtask = status >> 4; status&15 == subtaskReturned {
			result <- subtaskReturned
			return
		}
		owner.calls++
		owner.watch(subtask, func(code uint32) {
			owner.calls--
			subtaskDrop(subtask)
			result <- code
		})
	})
	select {
	case code := <-result:
		return code == subtaskReturned
	case <-stop:
	}
	if len(result) == 0 {
		owner.do(func() {
			if len(result) == 0 {
				abandon(subtask, subtaskCancel)
			}
		})
	}
	return <-result == subtaskReturned
}

// split returns the readable and the writable end of a new stream or future.
func split(ends uint64) (reader, writer uint32) { return uint32(ends), uint32(ends >> 32) }
