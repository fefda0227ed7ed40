package host

// The functions of wit/ that HTTP needs, in the canonical ABI of the component model. The build checks their names and
// core types against the world `service`.

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"unsafe"
)

// result is the memory into which a function writes a result of more than one word.
type result struct {
	_     [0]uint64
	words [14]uint32
}

func (r *result) at() unsafe.Pointer { return unsafe.Pointer(r) }

// tag is the case of the variant that starts at this word.
func (r *result) tag(word int) uint8 { return uint8(r.words[word]) }

// text copies the string whose address and length start at this word.
func (r *result) text(word int) string { return strings.Clone(view(r.words[word], r.words[word+1])) }

// The host puts strings and lists here. It must not be the heap: a collection may call the host, which is forbidden
// while the host allocates. The WASI adapter keeps the first 128 KiB.
var (
	arena     [1 << 16]uint64
	arenaUsed uintptr
	arenaLock sync.Mutex
)

//go:wasmexport cabi_realloc
func reallocate(old unsafe.Pointer, oldSize, _, size uint32) unsafe.Pointer {
	start := (arenaUsed + 15) &^ 15
	if start+uintptr(size) > unsafe.Sizeof(arena) {
		panic("a value of the host is too large")
	}
	arenaUsed = start + uintptr(size)
	fresh := unsafe.Add(unsafe.Pointer(&arena), start)
	copy(unsafe.Slice((*byte)(fresh), size), unsafe.Slice((*byte)(old), oldSize))
	return fresh
}

// borrowArena returns the function that frees what the host allocates from now on.
func borrowArena() func() {
	arenaLock.Lock()
	used := arenaUsed
	return func() {
		arenaUsed = used
		arenaLock.Unlock()
	}
}

func inArena(address uint32) unsafe.Pointer {
	return unsafe.Add(unsafe.Pointer(&arena), uintptr(address)-uintptr(unsafe.Pointer(&arena)))
}

func view(address, length uint32) string { return unsafe.String((*byte)(inArena(address)), length) }

// take calls a method that returns a resource, and fails only when it is called twice.
func take(method func(uint32, unsafe.Pointer), self uint32) uint32 {
	var r result
	if method(self, r.at()); r.tag(0) != 0 {
		panic("a body was taken twice")
	}
	return r.words[1]
}

// optionalText calls a method that returns option<string>.
func optionalText(method func(uint32, unsafe.Pointer), self uint32) string {
	defer borrowArena()()
	var r result
	if method(self, r.at()); r.tag(0) == 0 {
		return ""
	}
	return r.text(1)
}

// The cases of the variant `method`; `other` follows them.
var methods = [...]string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

func methodOf(request uint32) string {
	defer borrowArena()()
	var r result
	if incomingRequestMethod(request, r.at()); int(r.tag(0)) < len(methods) {
		return methods[r.tag(0)]
	}
	return r.text(1)
}

func fromFields(fields uint32) http.Header {
	defer dropFields(fields)
	defer borrowArena()()
	var r result
	fieldsEntries(fields, r.at())
	header := http.Header{}
	for _, entry := range unsafe.Slice((*[4]uint32)(inArena(r.words[0])), r.words[1]) {
		header.Add(strings.Clone(view(entry[0], entry[1])), strings.Clone(view(entry[2], entry[3])))
	}
	return header
}

// toFields leaves out what WASI refuses: invalid headers, and those of one connection.
func toFields(header http.Header) uint32 {
	fields := newFields()
	for name, values := range header {
		for _, value := range values {
			var r result
			fieldsAppend(fields, name, value, r.at())
		}
	}
	return fields
}

// The cases of the variant `error-code`.
const errorCodes = `DNS-timeout DNS-error destination-not-found destination-unavailable destination-IP-prohibited
destination-IP-unroutable connection-refused connection-terminated connection-timeout
connection-read-timeout connection-write-timeout connection-limit-reached TLS-protocol-error
TLS-certificate-error TLS-alert-received HTTP-request-denied HTTP-request-length-required
HTTP-request-body-size HTTP-request-method-invalid HTTP-request-URI-invalid
HTTP-request-URI-too-long HTTP-request-header-section-size HTTP-request-header-size
HTTP-request-trailer-section-size HTTP-request-trailer-size HTTP-response-incomplete
HTTP-response-header-section-size HTTP-response-header-size HTTP-response-body-size
HTTP-response-trailer-section-size HTTP-response-trailer-size HTTP-response-transfer-coding
HTTP-response-content-coding HTTP-response-timeout HTTP-upgrade-failed HTTP-protocol-error
loop-detected configuration-error internal-error`

func errorOf(code uint8) error { return fmt.Errorf("wasi:http: %s", strings.Fields(errorCodes)[code]) }

//go:wasmimport wasi:http/types@0.2.12 [constructor]fields
func newFields() uint32

//go:wasmimport wasi:http/types@0.2.12 [method]fields.append
func fieldsAppend(self uint32, name, value string, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]fields.entries
func fieldsEntries(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.method
func incomingRequestMethod(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.path-with-query
func incomingRequestPathWithQuery(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.authority
func incomingRequestAuthority(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.consume
func incomingRequestConsume(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-request.headers
func incomingRequestHeaders(self uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-body.stream
func incomingBodyStream(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [constructor]outgoing-response
func newOutgoingResponse(fields uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-response.set-status-code
func outgoingResponseSetStatusCode(self, status uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-response.body
func outgoingResponseBody(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [static]response-outparam.set
func responseOutparamSet(self, isError, response, _ uint32, _ uint64, _, _, _, _ uint32)

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-body.write
func outgoingBodyWrite(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [static]outgoing-body.finish
func outgoingBodyFinish(self, hasTrailers, trailers uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [constructor]outgoing-request
func newOutgoingRequest(fields uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-request.set-method
func outgoingRequestSetMethod(self, method uint32, other string) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-request.set-scheme
func outgoingRequestSetScheme(self, isSome, scheme uint32, other string) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-request.set-authority
func outgoingRequestSetAuthority(self, isSome uint32, value string) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-request.set-path-with-query
func outgoingRequestSetPathWithQuery(self, isSome uint32, value string) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]outgoing-request.body
func outgoingRequestBody(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/outgoing-handler@0.2.12 handle
func send(request, hasOptions, options uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]future-incoming-response.subscribe
func futureIncomingResponseSubscribe(self uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]future-incoming-response.get
func futureIncomingResponseGet(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-response.status
func incomingResponseStatus(self uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-response.headers
func incomingResponseHeaders(self uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]incoming-response.consume
func incomingResponseConsume(self uint32, out unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.12 [method]input-stream.blocking-read
func inputStreamBlockingRead(self uint32, length uint64, out unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.blocking-write-and-flush
func outputStreamBlockingWriteAndFlush(self uint32, bytes string, out unsafe.Pointer)

//go:wasmimport wasi:io/poll@0.2.12 [method]pollable.block
func pollableBlock(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]fields
func dropFields(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]incoming-request
func dropIncomingRequest(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]incoming-response
func dropIncomingResponse(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]incoming-body
func dropIncomingBody(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]outgoing-request
func dropOutgoingRequest(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]outgoing-body
func dropOutgoingBody(self uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]future-incoming-response
func dropFutureIncomingResponse(self uint32)

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]input-stream
func dropInputStream(self uint32)

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]output-stream
func dropOutputStream(self uint32)

//go:wasmimport wasi:io/poll@0.2.12 [resource-drop]pollable
func dropPollable(self uint32)
