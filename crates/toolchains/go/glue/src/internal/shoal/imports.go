package shoal

// The functions of the host, as wit-component names them. A stream or future is named by its position in a function that
// has its type. Pointers escape to the heap here, so they stay valid while the host works.

//go:wasmimport $root [context-get-0]
func contextGet() uint32

//go:wasmimport $root [context-set-0]
func contextSet(value uint32)

//go:wasmimport $root [waitable-set-new]
func waitableSetNew() uint32

//go:wasmimport $root [waitable-set-drop]
func waitableSetDrop(set uint32)

//go:wasmimport $root [waitable-join]
func waitableJoin(waitable, set uint32)

//go:wasmimport $root [subtask-cancel]
func subtaskCancel(subtask uint32) uint32

//go:wasmimport $root [subtask-drop]
func subtaskDrop(subtask uint32)

//go:wasmimport wasi:clocks/monotonic-clock@0.3.0 [async-lower]wait-for
func waitFor(nanos int64) uint32

//go:wasmimport [export]wasi:http/handler@0.3.0 [task-return]handle
func returnResponse(isError, responseOrCode, hasText uint32, text uint64, length, _, _, _ uint32)

//go:wasmimport wasi:http/types@0.3.0 [stream-new-0][static]request.new
func streamNew() uint64

//go:wasmimport wasi:http/types@0.3.0 [async-lower][stream-read-0][static]request.new
func streamRead(stream uint32, buffer *byte, length uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [async-lower][stream-write-0][static]request.new
func streamWrite(stream uint32, bytes *byte, length uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [stream-cancel-read-0][static]request.new
func streamCancelRead(stream uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [stream-cancel-write-0][static]request.new
func streamCancelWrite(stream uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [stream-drop-readable-0][static]request.new
func streamDropReadable(stream uint32)

//go:wasmimport wasi:http/types@0.3.0 [stream-drop-writable-0][static]request.new
func streamDropWritable(stream uint32)

//go:wasmimport wasi:http/types@0.3.0 [future-new-1][static]request.new
func trailersNew() uint64

//go:wasmimport wasi:http/types@0.3.0 [async-lower][future-read-1][static]request.new
func trailersRead(future uint32, value *result) uint32

//go:wasmimport wasi:http/types@0.3.0 [async-lower][future-write-1][static]request.new
func trailersWrite(future uint32, value *result) uint32

//go:wasmimport wasi:http/types@0.3.0 [future-cancel-read-1][static]request.new
func trailersCancelRead(future uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [future-drop-readable-1][static]request.new
func trailersDropReadable(future uint32)

//go:wasmimport wasi:http/types@0.3.0 [future-drop-writable-1][static]request.new
func trailersDropWritable(future uint32)

//go:wasmimport wasi:http/types@0.3.0 [future-new-2][static]request.new
func outcomeNew() uint64

//go:wasmimport wasi:http/types@0.3.0 [async-lower][future-read-2][static]request.new
func outcomeRead(future uint32, value *result) uint32

//go:wasmimport wasi:http/types@0.3.0 [async-lower][future-write-2][static]request.new
func outcomeWrite(future uint32, value *result) uint32

//go:wasmimport wasi:http/types@0.3.0 [future-cancel-read-2][static]request.new
func outcomeCancelRead(future uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [future-drop-readable-2][static]request.new
func outcomeDropReadable(future uint32)

//go:wasmimport wasi:http/types@0.3.0 [future-drop-writable-2][static]request.new
func outcomeDropWritable(future uint32)

//go:wasmimport wasi:http/types@0.3.0 [static]fields.from-list
func fieldsFromList(entries *uint32, count uint32, made *result)

//go:wasmimport wasi:http/types@0.3.0 [method]fields.copy-all
func fieldsCopyAll(fields uint32, list *result)

//go:wasmimport wasi:http/types@0.3.0 [resource-drop]fields
func fieldsDrop(fields uint32)

//go:wasmimport wasi:http/types@0.3.0 [static]request.new
func requestNew(headers, hasContents, contents, trailers, hasOptions, options uint32, made *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request.get-method
func requestGetMethod(request uint32, method *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request.get-authority
func requestGetAuthority(request uint32, authority *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request.get-scheme
func requestGetScheme(request uint32, scheme *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request.get-path-with-query
func requestGetTarget(request uint32, target *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request.get-headers
func requestGetHeaders(request uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]request.set-method
func requestSetMethod(request, method uint32, name string) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]request.set-scheme
func requestSetScheme(request, isSome, scheme uint32, name string) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]request.set-authority
func requestSetAuthority(request, isSome uint32, authority string) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]request.set-path-with-query
func requestSetTarget(request, isSome uint32, target string) uint32

//go:wasmimport wasi:http/types@0.3.0 [static]request.consume-body
func requestConsumeBody(request, outcome uint32, ends *result)

//go:wasmimport wasi:http/types@0.3.0 [resource-drop]request
func requestDrop(request uint32)

//go:wasmimport wasi:http/types@0.3.0 [constructor]request-options
func optionsNew() uint32

//go:wasmimport wasi:http/types@0.3.0 [method]request-options.set-first-byte-timeout
func optionsSetFirstByteTimeout(options, isSome uint32, nanos uint64, outcome *result)

//go:wasmimport wasi:http/types@0.3.0 [method]request-options.set-between-bytes-timeout
func optionsSetBetweenBytesTimeout(options, isSome uint32, nanos uint64, outcome *result)

//go:wasmimport wasi:http/types@0.3.0 [static]response.new
func responseNew(headers, hasContents, contents, trailers uint32, made *result)

//go:wasmimport wasi:http/types@0.3.0 [method]response.get-status-code
func responseGetStatus(response uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]response.set-status-code
func responseSetStatus(response, status uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [method]response.get-headers
func responseGetHeaders(response uint32) uint32

//go:wasmimport wasi:http/types@0.3.0 [static]response.consume-body
func responseConsumeBody(response, outcome uint32, ends *result)

//go:wasmimport wasi:http/client@0.3.0 [async-lower]send
func clientSend(request uint32, outcome *result) uint32

//go:wasmimport wasi:sockets/ip-name-lookup@0.3.0 [async-lower]resolve-addresses
func resolveAddresses(name *byte, length uint32, found *result) uint32

//go:wasmimport wasi:sockets/types@0.3.0 [static]tcp-socket.create
func socketCreate(family uint32, made *result)

//go:wasmimport wasi:sockets/types@0.3.0 [async-lower][method]tcp-socket.connect
func socketConnect(arguments, outcome *result) uint32

//go:wasmimport wasi:sockets/types@0.3.0 [method]tcp-socket.set-keep-alive-enabled
func socketSetKeepAlive(socket, isEnabled uint32, outcome *result)

//go:wasmimport wasi:sockets/types@0.3.0 [method]tcp-socket.send
func socketSend(socket, stream uint32) uint32

//go:wasmimport wasi:sockets/types@0.3.0 [method]tcp-socket.receive
func socketReceive(socket uint32, ends *result)

//go:wasmimport wasi:sockets/types@0.3.0 [resource-drop]tcp-socket
func socketDrop(socket uint32)

//go:wasmimport wasi:sockets/types@0.3.0 [async-lower][future-read-1][method]tcp-socket.send
func socketOutcomeRead(future uint32, value *result) uint32

//go:wasmimport wasi:sockets/types@0.3.0 [future-cancel-read-1][method]tcp-socket.send
func socketOutcomeCancel(future uint32) uint32

//go:wasmimport wasi:sockets/types@0.3.0 [future-drop-readable-1][method]tcp-socket.send
func socketOutcomeDrop(future uint32)
