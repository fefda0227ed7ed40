package shoal

import (
	"runtime"
	"slices"
	"syscall"
)

// The host ends a sandbox that works for 30 s without a client.
const afterRequestsNanosMax = 25e9

// What a task tells the host when it returns.
const (
	callbackExit  = 0
	callbackYield = 1
	callbackWait  = 2
)

// A task is one call of the host. Goroutines belong to none: all of them run in the task that got the last event.
type task struct {
	id uint32
	// The waitable set whose events resume the task.
	set uint32
	// Work that must happen in this task.
	queue []func()
	// Calls of the host that this task has begun, and that no other can take over.
	calls   int
	alarm   uint32
	alarmAt int64
	isWoken bool
	isDone  bool

	requestID, traceparent string
}

var (
	tasks   []*task
	current *task
	lastID  uint32
	// When the last request was answered.
	finishedAt int64
	settling   []chan struct{}
	hasWarned  bool
)

func newTask() *task {
	lastID++
	current = &task{id: lastID, set: waitableSetNew()}
	contextSet(current.id)
	for _, other := range tasks {
		if other.isDone {
			other.wake()
		}
	}
	tasks = append(tasks, current)
	current.inherit(nil)
	return current
}

func findTask(id uint32) *task {
	for _, candidate := range tasks {
		if candidate.id == id {
			return candidate
		}
	}
	return nil
}

func resume(event, handle, code uint32) uint32 {
	current = findTask(contextGet())
	switch {
	case event == eventNone || event == eventCancelled:
	case event == eventSubtask && code < subtaskReturned:
	case handle == current.alarm:
		waitableJoin(handle, 0)
		subtaskDrop(handle)
		current.alarm = 0
	default:
		complete(handle, code)
	}
	return current.turn()
}

// turn runs goroutines until all of them wait.
func (t *task) turn() uint32 {
	queue := t.queue
	t.queue = nil
	for _, work := range queue {
		work()
	}
	for {
		due := runtime.ShoalAwaitIdle()
		if len(settling) == 0 {
			return t.plan(due)
		}
		for _, waiter := range settling {
			close(waiter)
		}
		settling = nil
	}
}

// Settle returns when all other goroutines wait.
func Settle() {
	waiter := make(chan struct{})
	settling = append(settling, waiter)
	<-waiter
}

// plan ends the task or makes it wait. The last task stays for the work that requests have left.
func (t *task) plan(due int64) uint32 {
	if isJob && due == 0 && len(operations) == 0 {
		// The runtime reports the deadlock.
		select {}
	}
	if t.isDone && t.calls == 0 {
		restAt := finishedAt + afterRequestsNanosMax
		hasTimer := due != 0 && due < restAt
		if len(tasks) > 1 || runtime.ShoalNow() >= restAt || (!hasTimer && len(operations) == 0) {
			t.exit(due)
			return callbackExit
		}
		if !hasTimer {
			due = restAt
		}
	}
	if !hasAlarmFor(due) && !t.setAlarm(due) {
		return callbackYield
	}
	return callbackWait | t.set<<4
}

// exit hands what the task waits for to the newest one, or else to the next request.
func (t *task) exit(due int64) {
	t.cancelAlarm()
	tasks = slices.DeleteFunc(tasks, func(other *task) bool { return other == t })
	var heir *task
	if len(tasks) > 0 {
		heir = tasks[len(tasks)-1]
	}
	if heir == nil && due != 0 && !hasWarned && !runtime.ShoalKeepsRunning() {
		hasWarned = true
		print("warning: timers and goroutines are suspended until the next request; to keep them running, set `reuse.keepRunning`\n")
	}
	if heir == nil && !isJob {
		syscall.ShoalWarnOfKeptFile()
	}
	heir.inherit(t)
	if heir != nil && (heir.isDone || !hasAlarmFor(due)) {
		heir.wake()
	}
	waitableSetDrop(t.set)
}

// inherit takes over the operations of another task. Nil stands for the time between requests.
func (t *task) inherit(from *task) {
	for handle, waiting := range operations {
		if waiting.task != from {
			continue
		}
		waiting.task = t
		if t == nil {
			waitableJoin(handle, 0)
		} else {
			waitableJoin(handle, t.set)
		}
	}
}

func (t *task) finish() {
	t.isDone, finishedAt = true, runtime.ShoalNow()
	t.wake()
}

// do runs work, which must not block, in the task.
func (t *task) do(work func()) {
	if t == current {
		work()
		return
	}
	done := make(chan struct{})
	t.queue = append(t.queue, func() {
		work()
		close(done)
	})
	t.wake()
	<-done
}

// wake gives the task an event: the end of a stream that it reads.
func (t *task) wake() {
	if t == current || t.isWoken {
		return
	}
	t.isWoken = true
	reader, writer := split(streamNew())
	streamRead(reader, &unused, 1)
	t.watch(reader, func(uint32) {
		t.isWoken = false
		streamDropReadable(reader)
	})
	streamDropWritable(writer)
}

var unused byte

func hasAlarmFor(due int64) bool {
	return due == 0 || slices.ContainsFunc(tasks, func(t *task) bool { return t.alarm != 0 && t.alarmAt <= due })
}

// setAlarm returns false if the time has come.
func (t *task) setAlarm(due int64) bool {
	t.cancelAlarm()
	status := waitFor(max(due-runtime.ShoalNow(), 0))
	if status&15 == subtaskReturned {
		return false
	}
	t.alarm, t.alarmAt = status>>4, due
	waitableJoin(t.alarm, t.set)
	return true
}

func (t *task) cancelAlarm() {
	if t.alarm != 0 {
		waitableJoin(t.alarm, 0)
		subtaskCancel(t.alarm)
		subtaskDrop(t.alarm)
		t.alarm = 0
	}
}
