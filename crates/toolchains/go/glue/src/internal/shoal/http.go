package shoal

import "runtime"

// Go has no limit for these waits unless the program sets one, and the host's default is short.
const readTimeoutNanos = 3600e9

// The status of a new response.
const defaultStatus = 200

// A case of scheme in wasi:http/types.
const schemeHTTPS = 1

// By the cases of method in wasi:http/types. The next case has a name.
var methods = [...]string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

// A Request is the head of a request.
type Request struct {
	Method    string
	IsSecure  bool
	Authority string
	Target    string
	Headers   []Field
}

// A Response is what the host has received.
type Response struct {
	Status  int
	Headers []Field
	Body    *Incoming
}

// An Exchange is a request that the program answers, by Respond or Refuse, and then releases.
type Exchange struct {
	task    *task
	request uint32
	// The task ends when the last user has called Release.
	users int
}

// Go runs work in a goroutine, and keeps the request open until it returns.
func (e *Exchange) Go(work func()) {
	e.users++
	go func() {
		work()
		e.Release()
	}()
}

// Release must be called once.
func (e *Exchange) Release() {
	if e.users--; e.users == 0 {
		e.task.finish()
	}
}

// Receive can be called once.
func (e *Exchange) Receive() (Request, *Incoming) {
	text := func(get func(uint32, *result)) (byte, string) {
		value, memory := returned(func(value *result) { get(e.request, value) })
		if len(memory.bytes) == 0 {
			return value.tag(0), ""
		}
		return value.tag(0), memory.text(value.word(4), value.word(8))
	}
	var head Request
	var method byte
	if method, head.Method = text(requestGetMethod); int(method) < len(methods) {
		head.Method = methods[method]
	}
	scheme, _ := returned(func(value *result) { requestGetScheme(e.request, value) })
	head.IsSecure = scheme.tag(0) != 0 && scheme.tag(4) == schemeHTTPS
	_, head.Authority = text(requestGetAuthority)
	_, head.Target = text(requestGetTarget)
	head.Headers = takeFields(requestGetHeaders(e.request))
	e.task.identify(head.Headers)
	return head, consume(e.request, requestConsumeBody)
}

// Respond sends the head of the response, whose body has a length or -1. After an error the request is still open.
func (e *Exchange) Respond(status int, headers []Field, length int64) (*Outgoing, error) {
	fields, err := newFields(headers)
	if err != nil {
		return nil, err
	}
	body, contents, trailers := newOutgoing(length != 0)
	body.remaining = length
	made := new(result)
	responseNew(fields, min(contents, 1), contents, trailers, made)
	response := made.word(0)
	body.sent = made.word(4)
	// Both Go and the host take all numbers of three digits.
	if status != defaultStatus {
		responseSetStatus(response, uint32(status))
	}
	e.task.do(func() { returnResponse(0, response, 0, 0, 0, 0, 0, 0) })
	return body, nil
}

// Refuse ends the request without a response.
func (e *Exchange) Refuse(reason string) {
	text := append([]byte(reason), 0)
	e.task.do(func() {
		returnResponse(1, internalError, 1, uint64(heapAddress(&text[0])), uint32(len(reason)), 0, 0, 0)
	})
	runtime.KeepAlive(text)
}

// A Call is a request of the program.
type Call struct {
	// The caller must end and release it.
	Body    *Outgoing
	request uint32
}

// NewCall prepares a request, which Send must follow.
func NewCall(head Request, hasBody bool) (*Call, error) {
	fields, err := newFields(head.Headers)
	if err != nil {
		return nil, err
	}
	made, options := new(result), optionsNew()
	optionsSetFirstByteTimeout(options, 1, readTimeoutNanos, made)
	optionsSetBetweenBytesTimeout(options, 1, readTimeoutNanos, made)
	body, contents, trailers := newOutgoing(hasBody)
	requestNew(fields, min(contents, 1), contents, trailers, 1, options, made)
	request := made.word(0)
	body.sent = made.word(4)
	var scheme uint32
	if head.IsSecure {
		scheme = schemeHTTPS
	}
	refusals := requestSetMethod(request, uint32(len(methods)), head.Method)
	refusals += requestSetScheme(request, 1, scheme, "")
	refusals += requestSetAuthority(request, 1, head.Authority)
	refusals += requestSetTarget(request, 1, head.Target)
	if refusals > 0 {
		requestDrop(request)
		body.Abort()
		body.Release()
		return nil, &Error{Text: "the host refuses the method or the URL"}
	}
	return &Call{body, request}, nil
}

// Send waits for the head of the response.
func (c *Call) Send(stop <-chan struct{}) (*Response, error) {
	outcome := new(result)
	if !call(stop, func() uint32 { return clientSend(c.request, outcome) }) {
		return nil, ErrStopped
	}
	if outcome.tag(0) != 0 {
		return nil, httpError(outcome)
	}
	response := outcome.word(8)
	status, headers := int(responseGetStatus(response)), takeFields(responseGetHeaders(response))
	return &Response{status, headers, consume(response, responseConsumeBody)}, nil
}
