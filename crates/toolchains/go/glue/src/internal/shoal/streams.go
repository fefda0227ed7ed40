package shoal

import (
	"io"
	"runtime"
	"syscall"
)

// The host copies a limited amount in one call.
const copyBytesMax = 64 << 10

// A stream is one end of a body or of a connection. It has one operation at a time.
type stream struct {
	// 0 when it is closed.
	handle uint32
	// The other end is gone.
	hasEnded bool
}

type reader struct{ stream }

type writer struct{ stream }

// read loses nothing when it is stopped.
func (r *reader) read(buffer []byte, stop <-chan struct{}) (int, error) {
	for len(buffer) > 0 {
		if r.handle == 0 {
			return 0, ErrStopped
		}
		if r.hasEnded {
			return 0, io.EOF
		}
		code := streamRead(r.handle, &buffer[0], uint32(min(len(buffer), copyBytesMax)))
		code = awaitCopy(r.handle, code, stop, streamCancelRead)
		runtime.KeepAlive(buffer)
		r.hasEnded = code&15 == copyDropped
		if code>>4 > 0 {
			return int(code >> 4), nil
		}
		if code&15 > copyDropped {
			return 0, ErrStopped
		}
	}
	return 0, nil
}

func (w *writer) write(bytes []byte, stop <-chan struct{}) (int, error) {
	written := 0
	for written < len(bytes) {
		if w.handle == 0 || w.hasEnded {
			return written, syscall.EPIPE
		}
		code := streamWrite(w.handle, &bytes[written], uint32(min(len(bytes)-written, copyBytesMax)))
		code = awaitCopy(w.handle, code, stop, streamCancelWrite)
		written += int(code >> 4)
		w.hasEnded = code&15 == copyDropped
		if code&15 > copyDropped && written < len(bytes) {
			return written, ErrStopped
		}
	}
	return written, nil
}

func (r *reader) close() { release(&r.handle, streamCancelRead, streamDropReadable) }

func (w *writer) close() { release(&w.handle, streamCancelWrite, streamDropWritable) }

// release drops the end of a stream or future once, and stops the operation that waits for it.
func release(handle *uint32, cancel func(uint32) uint32, drop func(uint32)) {
	if *handle == 0 {
		return
	}
	if operations[*handle] != nil {
		abandon(*handle, cancel)
	}
	drop(*handle)
	*handle = 0
}
