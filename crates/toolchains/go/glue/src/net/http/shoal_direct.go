package http

import (
	"bufio"
	"internal/shoal"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// The length of a body that has no Content-Length.
const shoalChunked = -1

// The host accepts a first write of this size without waiting for the client.
const shoalFirstWriteMax = 4 << 10

// A shoalDirect is a connection that reads and writes the host's bodies. The heads bypass it (see shoal_hooks.go).
// A response that is written as text all the same, such as after Hijack or an early hint, is parsed by a relay.
type shoalDirect struct {
	exchange *shoal.Exchange
	request  *shoalRequest
	conn     *conn

	// Set once the head has gone to the host without a relay.
	outgoing        *shoal.Outgoing
	length, written int64
	relay           net.Conn
	isAnswered      bool

	readDeadline, writeDeadline shoalDeadline
	reading, writing            sync.Mutex
	isReadPostponed             bool
	isReadClosed                bool
	isDisconnected              bool
}

// respond returns false if the head must be written as text: to the relay, or so that the write fails.
func (d *shoalDirect) respond(status int, fields []shoal.Field, length int64, isHandlerDone bool) bool {
	d.writing.Lock()
	defer d.writing.Unlock()
	if d.isAnswered || d.isDisconnected || d.writeDeadline.hasExpired() {
		return false
	}
	outgoing, err := d.exchange.Respond(status, fields, length)
	if err != nil {
		return false
	}
	d.isAnswered, d.outgoing, d.length = true, outgoing, length
	if length == 0 {
		outgoing.Finish(nil)
	} else if isHandlerDone {
		// There is no handler left to cancel.
		outgoing.Release()
		return true
	}
	d.exchange.Go(func() {
		if !outgoing.AwaitSent() {
			d.Disconnect()
		}
	})
	return true
}

func (d *shoalDirect) Read(buffer []byte) (int, error) {
	d.reading.Lock()
	defer d.reading.Unlock()
	stop := d.readDeadline.begin()
	defer d.readDeadline.end()
	if d.isReadClosed {
		return 0, io.EOF
	}
	if d.readDeadline.hasExpired() {
		return 0, os.ErrDeadlineExceeded
	}
	count, err := d.request.readBody(buffer, stop)
	if err == io.EOF {
		// A client keeps its connection open after the request.
		<-stop
		err = shoal.ErrStopped
	}
	switch {
	case err == nil:
		return count, nil
	case err == shoal.ErrStopped && !d.isReadClosed:
		return 0, os.ErrDeadlineExceeded
	default:
		return 0, io.EOF
	}
}

func (d *shoalDirect) Write(bytes []byte) (int, error) {
	count, err := d.write(bytes)
	switch {
	case err == nil:
		return count, nil
	case !d.isDisconnected && (err == shoal.ErrStopped || os.IsTimeout(err)):
		return count, os.ErrDeadlineExceeded
	default:
		d.Disconnect()
		return count, os.NewSyscallError("write", syscall.EPIPE)
	}
}

func (d *shoalDirect) write(bytes []byte) (int, error) {
	d.writing.Lock()
	defer d.writing.Unlock()
	if d.isDisconnected || d.writeDeadline.hasExpired() {
		return 0, shoal.ErrStopped
	}
	if d.relay == nil && (d.outgoing == nil || d.length == shoalChunked && d.conn.hijackedv) {
		d.startRelay()
	}
	if d.relay != nil {
		return d.relay.Write(bytes)
	}
	content := bytes
	if d.length != shoalChunked {
		content = bytes[:min(int64(len(bytes)), d.length-d.written)]
	}
	var stop <-chan struct{}
	if d.written > 0 || len(content) > shoalFirstWriteMax {
		stop = d.writeDeadline.begin()
		defer d.writeDeadline.end()
	}
	count, err := d.outgoing.WriteUntil(content, stop)
	if d.written += int64(count); d.written == d.length {
		d.outgoing.Finish(nil)
	}
	if err != nil {
		return count, err
	}
	return len(bytes), nil
}

func (d *shoalDirect) startRelay() {
	relay, text := net.Pipe()
	d.relay, d.isAnswered = relay, true
	relay.SetWriteDeadline(d.writeDeadline.at)
	d.exchange.Go(func() {
		defer d.Disconnect()
		if d.outgoing == nil {
			shoalRelay(d.exchange, text, d.request.Method)
			return
		}
		// The program continues a chunked body on the hijacked connection.
		head := strings.NewReader("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
		response, _ := ReadResponse(bufio.NewReader(io.MultiReader(head, text)), nil)
		shoalRelayBody(d.outgoing, response, text)
	})
}

func (d *shoalDirect) SetReadDeadline(at time.Time) {
	d.readDeadline.set(at)
	if !at.IsZero() {
		d.startPostponedRead()
	}
}

func (d *shoalDirect) SetWriteDeadline(at time.Time) {
	d.writeDeadline.set(at)
	if d.relay != nil {
		d.relay.SetWriteDeadline(at)
	}
}

// startPostponedRead lets the server cancel the context of the request when the read fails.
func (d *shoalDirect) startPostponedRead() {
	if d.isReadPostponed {
		d.isReadPostponed, d.conn.r.inRead = false, true
		go d.conn.r.backgroundRead()
	}
}

func (d *shoalDirect) CloseRead() {
	d.isReadClosed = true
	d.request.body.Close()
	d.readDeadline.end()
	d.startPostponedRead()
}

// Disconnect ends the request for the host, also if the handler goes on. A response that is not complete fails.
func (d *shoalDirect) Disconnect() {
	if d.isDisconnected {
		return
	}
	d.isDisconnected = true
	d.CloseRead()
	// The first call stops a write, which holds the lock. The second ends a response that has begun meanwhile.
	d.endResponse()
	d.writing.Lock()
	defer d.writing.Unlock()
	d.endResponse()
	if !d.isAnswered {
		d.exchange.Refuse(errShoalNoResponse.Error())
	}
	d.exchange.Release()
}

func (d *shoalDirect) endResponse() {
	if d.relay != nil {
		d.relay.Close()
	} else if d.outgoing != nil {
		d.outgoing.Abort()
	}
}

// A shoalDeadline has a timer only during an operation, because a pending timer costs several calls of the host.
type shoalDeadline struct {
	at    time.Time
	stop  chan struct{}
	timer *time.Timer
}

func (d *shoalDeadline) hasExpired() bool { return !d.at.IsZero() && time.Until(d.at) <= 0 }

func (d *shoalDeadline) set(at time.Time) {
	if d.timer != nil {
		d.timer.Stop()
	}
	d.at, d.timer = at, nil
	if stop := d.stop; stop != nil && !at.IsZero() {
		d.timer = time.AfterFunc(time.Until(at), func() {
			if d.stop == stop && d.at.Equal(at) {
				d.end()
			}
		})
	}
}

// begin returns a channel that is closed at the deadline, or by end.
func (d *shoalDeadline) begin() <-chan struct{} {
	stop := make(chan struct{})
	d.stop = stop
	d.set(d.at)
	return stop
}

func (d *shoalDeadline) end() {
	if stop := d.stop; stop != nil {
		d.stop = nil
		d.set(d.at)
		close(stop)
	}
}
