package http

import (
	"context"
	"internal/shoal"
	"io"
	"runtime"
	"sync"
	"weak"
)

// A sandbox has few connections, so the collector looks for forgotten bodies after this many more are open.
const shoalBodiesPerCollection = 8

// With this many open, the host makes the next request wait.
const shoalBodiesMax = 32

// The bodies that hold a connection, and their least number since the last collection.
var shoalBodiesOpen, shoalBodiesKept int

// A shoalBody is the body of a response. Only the program refers to it, so its finalizer can free the connection.
type shoalBody struct {
	ctx      context.Context
	incoming *shoal.Incoming
	trailer  Header
	// With a strong pointer, the cycle would keep the finalizer from running.
	response weak.Pointer[Response]
	release  func()
	reading  sync.Mutex
	isClosed bool
}

func shoalOpenBody(ctx context.Context, cancel context.CancelCauseFunc, call *shoal.Call, incoming *shoal.Incoming) *shoalBody {
	shoalBodiesOpen++
	release := sync.OnceFunc(func() {
		cancel(errRequestDone)
		incoming.Close()
		call.Body.Abort()
		call.Body.Release()
		shoalBodiesOpen--
		shoalBodiesKept = min(shoalBodiesKept, shoalBodiesOpen)
	})
	context.AfterFunc(ctx, release)
	body := &shoalBody{ctx: ctx, incoming: incoming, release: release}
	runtime.SetFinalizer(body, (*shoalBody).Close)
	return body
}

func shoalCollectBodies() {
	if shoalBodiesOpen >= min(shoalBodiesKept+shoalBodiesPerCollection, shoalBodiesMax) {
		shoalBodiesKept = shoalBodiesOpen
		runtime.GC()
		shoal.Settle()
	}
}

func (b *shoalBody) Read(buffer []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	if b.isClosed {
		return 0, errReadOnClosedResBody
	}
	count, err := b.incoming.Read(buffer, nil)
	switch {
	case err == nil:
		return count, nil
	case err == shoal.ErrStopped && b.isClosed:
		err = errReadOnClosedResBody
	case err == shoal.ErrStopped:
		err = context.Cause(b.ctx)
	case err == io.EOF:
		b.addTrailers()
	}
	b.release()
	return count, err
}

// addTrailers also keeps those that the response has not announced, as gRPC sends them.
func (b *shoalBody) addTrailers() {
	if response := b.response.Value(); response != nil && b.trailer == nil && len(b.incoming.Trailers) > 0 {
		b.trailer = Header{}
		response.Trailer = b.trailer
	}
	if b.trailer != nil {
		for _, field := range b.incoming.Trailers {
			b.trailer.Add(field.Name, field.Value)
		}
	}
	b.trailer, b.response = nil, weak.Pointer[Response]{}
}

func (b *shoalBody) Close() error {
	b.isClosed = true
	b.release()
	return nil
}
