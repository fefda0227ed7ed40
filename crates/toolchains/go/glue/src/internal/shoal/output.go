package shoal

import (
	"runtime"
	"slices"
	"syscall"
)

// The task in which the program has started. All goroutines that descend from main have it as their cause.
var firstID uint32

func init() {
	if _, isSupported := syscall.Getenv("SHOAL_REQUEST_MARKS"); isSupported {
		syscall.ShoalWriteOutput = writeMarked
	}
}

// writeMarked tells the node for which request a goroutine writes (see request_mark.rs of the runtime). Several lines
// may be the buffer of a logger, with the output of several requests.
func writeMarked(write func(int, []byte) (int, error), fd int, bytes []byte) (int, error) {
	owner, end := findTask(*runtime.ShoalCause()), slices.Index(bytes, '\n')
	if owner != nil && !owner.isDone && owner.id != firstID && (end < 0 || end == len(bytes)-1) {
		write(fd, []byte("\x1b_shoal-request "+owner.requestID+" "+owner.traceparent+"\x1b\\"))
		defer write(fd, []byte("\x1b_shoal-request\x1b\\"))
	}
	return write(fd, bytes)
}

// identify keeps the headers for writeMarked.
func (t *task) identify(headers []Field) {
	for _, field := range headers {
		switch field.Name {
		case "x-request-id":
			t.requestID = field.Value
		case "traceparent":
			t.traceparent = field.Value
		}
	}
}
