package http

// The steps of Go's server that differ on a direct connection. patches.toml inserts the calls.

import (
	"bufio"
	"context"
	"internal/shoal"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// A shoalAcceptor is a call of Server.Serve.
type shoalAcceptor struct {
	server *Server
	ctx    context.Context
}

// The servers that take direct connections, by the address of their listener.
var shoalAcceptors = map[net.Addr]shoalAcceptor{}

// shoalRegister allows direct connections unless the bytes of a request matter: to a wrapped listener, or to a server
// that looks for the preface of HTTP/2.
func (s *Server) shoalRegister(ctx context.Context, listener net.Listener) (unregister func()) {
	if _, isPlain := listener.(*net.TCPListener); !isPlain || s.protocols().UnencryptedHTTP2() {
		return func() {}
	}
	shoalAcceptors[listener.Addr()] = shoalAcceptor{s, ctx}
	return func() { delete(shoalAcceptors, listener.Addr()) }
}

// ServeTLS works only for clients in the same sandbox.
func (s *Server) ServeTLS(listener net.Listener, certFile, keyFile string) error {
	syscall.ShoalRefuse("serve TLS on "+listener.Addr().String(), "the gateway terminates TLS, so call ListenAndServe")
	return s.native_ServeTLS(listener, certFile, keyFile)
}

// serve does what Server.Serve does with a new connection, but in the calling goroutine.
func (a shoalAcceptor) serve(connection net.Conn, direct *shoalDirect) {
	c := a.server.newConn(connection)
	c.shoal, direct.conn = direct, c
	ctx := a.ctx
	if hook := a.server.ConnContext; hook != nil {
		if ctx = hook(ctx, connection); ctx == nil {
			panic("ConnContext returned nil")
		}
	}
	c.setState(connection, StateNew, runHooks)
	c.serve(ctx)
}

// shoalStateTime saves calls of the host's clock. Shutdown uses the time only to close connections that send no
// request, so a direct connection gets a time in the far future.
func (c *conn) shoalStateTime() int64 {
	if c.shoal != nil {
		return 1 << 40
	}
	return time.Now().Unix()
}

// shoalReadDirect takes readTransfer as an argument, because its parameters differ between versions of Go.
func (c *conn) shoalReadDirect(addBody func(*Request, *bufio.Reader) error) (*Request, error) {
	if c.shoal.isReadClosed {
		return nil, &net.OpError{Op: "read", Err: net.ErrClosed}
	}
	if c.r.remain -= int64(c.shoal.request.headLength()); c.r.remain < 0 {
		return nil, errTooLarge
	}
	request, err := c.shoal.request.convert()
	if err != nil || c.shoal.request.hasEnded {
		return request, err
	}
	return request, addBody(request, c.bufr)
}

// The background read only waits for an error, so a direct connection postpones it until an error is possible.
func (cr *connReader) startBackgroundRead() {
	if cr.conn == nil || cr.conn.shoal == nil || cr.conn.shoal.isReadClosed {
		cr.native_startBackgroundRead()
		return
	}
	cr.conn.shoal.readDeadline.set(time.Time{})
	cr.conn.shoal.isReadPostponed = true
}

func (cr *connReader) abortPendingRead() {
	if cr.conn != nil && cr.conn.shoal != nil && cr.conn.shoal.isReadPostponed {
		cr.conn.shoal.isReadPostponed = false
		return
	}
	cr.native_abortPendingRead()
}

// shoalSendHead passes the head of a response to the host. If it returns false, the server writes the head as text.
func (cw *chunkWriter) shoalSendHead(excluded map[string]bool, added extraHeader) bool {
	w := cw.res
	if w.conn.shoal == nil || w.status < StatusOK {
		return false
	}
	fields := shoalFields(cw.header, excluded)
	for _, field := range [...]shoal.Field{
		{Name: "content-length", Value: string(added.contentLength)},
		{Name: "content-type", Value: added.contentType},
		{Name: "date", Value: string(added.date)},
	} {
		if field.Value != "" {
			fields = append(fields, field)
		}
	}
	length := w.contentLength
	switch {
	case shoalHasOwnFraming(fields, length):
		return false
	case w.req.Method == MethodHead || !w.bodyAllowed():
		length = 0
	case cw.chunking:
		length = shoalChunked
	case length < 0:
		return false
	}
	return w.conn.shoal.respond(w.status, fields, length, w.handlerDone.Load())
}

// shoalHasOwnFraming says whether the headers describe the body by anything but the length that the server knows.
func shoalHasOwnFraming(fields []shoal.Field, length int64) bool {
	lengths := 0
	return slices.ContainsFunc(fields, func(field shoal.Field) bool {
		if field.Name != "content-length" {
			return field.Name == "transfer-encoding"
		}
		lengths++
		value, err := strconv.ParseUint(field.Value, 10, 63)
		return lengths > 1 || err != nil || int64(value) != length
	})
}

// shoalOmitsChunks says whether a chunked body goes to the host, which frames it itself.
func (cw *chunkWriter) shoalOmitsChunks(first []byte) bool {
	cw.writeHeader(first)
	return cw.chunking && cw.res.conn.shoal != nil && cw.res.conn.shoal.outgoing != nil
}

func (cw *chunkWriter) Write(bytes []byte) (int, error) {
	if !cw.shoalOmitsChunks(bytes) {
		return cw.native_Write(bytes)
	}
	count, err := cw.res.conn.bufw.Write(bytes)
	if err != nil {
		cw.res.conn.rwc.Close()
	}
	return count, err
}

func (cw *chunkWriter) close() {
	if c := cw.res.conn; !cw.shoalOmitsChunks(nil) {
		cw.native_close()
	} else if c.bufw.Flush() == nil && !c.shoal.writeDeadline.hasExpired() {
		c.shoal.outgoing.Finish(shoalFields(cw.res.finalTrailers(), nil))
	}
}
