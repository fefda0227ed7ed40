package host

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"unsafe"
)

const (
	readBytesMax = 64 << 10
	// The most that WASI writes in one blocking call.
	writeBytesMax = 4096
)

func init() { http.DefaultTransport = Transport{} }

//go:wasmexport wasi:http/incoming-handler@0.2.12#handle
func serve(incoming, out uint32) {
	defer dropIncomingRequest(incoming)
	body := newReader(take(incomingRequestConsume, incoming))
	defer body.Close()
	w := &responseWriter{out: out, header: http.Header{}}
	target := cmp.Or(optionalText(incomingRequestPathWithQuery, incoming), "/")
	if parsed, err := url.ParseRequestURI(target); err != nil {
		http.Error(w, "invalid path", http.StatusBadRequest)
	} else {
		header := fromFields(incomingRequestHeaders(incoming))
		handler.ServeHTTP(w, &http.Request{
			Method: methodOf(incoming), URL: parsed, RequestURI: target, Host: optionalText(incomingRequestAuthority, incoming),
			Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: header, Body: body, ContentLength: lengthOf(header),
		})
	}
	w.Flush()
	// The host logs a body that contradicts its Content-Length.
	_ = w.body.finish()
}

type responseWriter struct {
	out    uint32
	header http.Header
	body   *writer
}

func (w *responseWriter) Header() http.Header { return w.header }

func (w *responseWriter) WriteHeader(status int) {
	if w.body != nil || status < http.StatusOK {
		return
	}
	response := newOutgoingResponse(toFields(w.header))
	if outgoingResponseSetStatusCode(response, uint32(status)) != 0 {
		panic(fmt.Sprintf("invalid status %d", status))
	}
	w.body = newWriter(take(outgoingResponseBody, response))
	responseOutparamSet(w.out, 0, response, 0, 0, 0, 0, 0, 0)
}

func (w *responseWriter) Write(bytes []byte) (int, error) {
	if _, isSet := w.header["Content-Type"]; w.body == nil && !isSet {
		w.header.Set("Content-Type", http.DetectContentType(bytes))
	}
	w.Flush()
	return w.body.Write(bytes)
}

// Flush sends the headers. The body is never buffered.
func (w *responseWriter) Flush() { w.WriteHeader(http.StatusOK) }

// Transport sends requests to links, and to hosts that `egress` allows. Other goroutines wait meanwhile.
type Transport struct{}

// RoundTrip implements http.RoundTripper.
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Body != nil {
		defer request.Body.Close()
	}
	outgoing, err := toOutgoing(request)
	if err != nil {
		return nil, err
	}
	body := newWriter(take(outgoingRequestBody, outgoing))
	var r result
	if send(outgoing, 0, 0, r.at()); r.tag(0) != 0 {
		body.abort()
		return nil, errorOf(r.tag(2))
	}
	future := r.words[2]
	defer dropFutureIncomingResponse(future)
	if request.Body != nil {
		_, err = io.Copy(body, request.Body)
	}
	// A server may answer before it has read the body.
	if err != nil && !errors.Is(err, io.ErrClosedPipe) {
		body.abort()
		return nil, err
	}
	_ = body.finish()
	ready := futureIncomingResponseSubscribe(future)
	pollableBlock(ready)
	dropPollable(ready)
	// option<result<result<incoming-response, error-code>>>
	if futureIncomingResponseGet(future, r.at()); r.tag(4) != 0 {
		return nil, errorOf(r.tag(6))
	}
	incoming := r.words[6]
	defer dropIncomingResponse(incoming)
	status, header := int(incomingResponseStatus(incoming)), fromFields(incomingResponseHeaders(incoming))
	return &http.Response{
		StatusCode: status, Status: fmt.Sprintf("%d %s", status, http.StatusText(status)), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: header, Body: newReader(take(incomingResponseConsume, incoming)), ContentLength: lengthOf(header), Request: request,
	}, nil
}

func toOutgoing(request *http.Request) (uint32, error) {
	header := request.Header.Clone()
	if request.ContentLength > 0 {
		header.Set("Content-Length", strconv.FormatInt(request.ContentLength, 10))
	}
	scheme, isKnown := map[string]uint32{"http": 0, "https": 1}[request.URL.Scheme]
	outgoing := newOutgoingRequest(toFields(header))
	failed := outgoingRequestSetMethod(outgoing, uint32(len(methods)), cmp.Or(request.Method, "GET")) |
		outgoingRequestSetScheme(outgoing, 1, scheme, "") |
		outgoingRequestSetAuthority(outgoing, 1, request.URL.Host) |
		outgoingRequestSetPathWithQuery(outgoing, 1, request.URL.RequestURI())
	if !isKnown || failed != 0 {
		dropOutgoingRequest(outgoing)
		return 0, errors.New("invalid method or URL")
	}
	return outgoing, nil
}

func lengthOf(header http.Header) int64 {
	if length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64); err == nil {
		return length
	}
	return -1
}

type reader struct {
	body, stream uint32
	isClosed     bool
}

func newReader(body uint32) *reader {
	return &reader{body: body, stream: take(incomingBodyStream, body)}
}

func (b *reader) Read(into []byte) (int, error) {
	if b.isClosed {
		return 0, http.ErrBodyReadAfterClose
	}
	defer borrowArena()()
	var r result
	inputStreamBlockingRead(b.stream, uint64(min(len(into), readBytesMax)), r.at())
	switch {
	case r.tag(0) == 0:
		return copy(into, view(r.words[1], r.words[2])), nil
	case r.tag(1) == 0:
		return 0, io.ErrUnexpectedEOF
	default:
		return 0, io.EOF
	}
}

func (b *reader) Close() error {
	if !b.isClosed {
		b.isClosed = true
		dropInputStream(b.stream)
		dropIncomingBody(b.body)
	}
	return nil
}

type writer struct{ body, stream uint32 }

func newWriter(body uint32) *writer { return &writer{body, take(outgoingBodyWrite, body)} }

func (b *writer) Write(bytes []byte) (int, error) {
	for start := 0; start < len(bytes); start += writeBytesMax {
		var r result
		chunk := unsafe.String(&bytes[start], min(len(bytes)-start, writeBytesMax))
		if outputStreamBlockingWriteAndFlush(b.stream, chunk, r.at()); r.tag(0) != 0 {
			return start, io.ErrClosedPipe
		}
	}
	return len(bytes), nil
}

func (b *writer) finish() error {
	defer borrowArena()()
	dropOutputStream(b.stream)
	var r result
	if outgoingBodyFinish(b.body, 0, 0, r.at()); r.tag(0) != 0 {
		return errorOf(r.tag(2))
	}
	return nil
}

func (b *writer) abort() {
	dropOutputStream(b.stream)
	dropOutgoingBody(b.body)
}
