package shoal

import (
	"io"
	"syscall"
)

// An Error is a failure that the host reports, with the nearest error of native Go as its cause.
type Error struct {
	Text  string
	Cause error
}

func (e *Error) Error() string { return e.Text }

func (e *Error) Unwrap() error { return e.Cause }

// Timeout is part of net.Error.
func (e *Error) Timeout() bool { return e.Cause == syscall.ETIMEDOUT }

// The last case of error-code in wasi:http/types.
const internalError = 38

// By the cases of that error-code.
var httpErrors = map[byte]*Error{
	0:  {"the resolver does not answer", syscall.ETIMEDOUT},
	1:  {"no such host", ErrNoSuchHost},
	2:  {"no such host", ErrNoSuchHost},
	3:  {"the destination is unavailable", syscall.EHOSTUNREACH},
	4:  {"`egress.allow` of the component does not allow the address of the host", syscall.EACCES},
	5:  {"no route to host", syscall.EHOSTUNREACH},
	6:  {"connection refused", syscall.ECONNREFUSED},
	7:  {"connection reset by peer", syscall.ECONNRESET},
	8:  {"connection timed out", syscall.ETIMEDOUT},
	9:  {"i/o timeout", syscall.ETIMEDOUT},
	10: {"i/o timeout", syscall.ETIMEDOUT},
	11: {"the component has reached its limit of connections", syscall.EMFILE},
	12: {"tls: protocol error", nil},
	13: {"tls: failed to verify certificate", nil},
	14: {"tls: the peer has sent an alert", nil},
	15: {"neither `egress.allow` nor `links` of the component allows the request", syscall.EACCES},
	16: {"the request needs a Content-Length", nil},
	17: {"the body of the request is too large, or differs from its Content-Length", nil},
	18: {"the host refuses the method", nil},
	19: {"the host refuses the URL", nil},
	20: {"the URL is too long", nil},
	25: {"unexpected EOF", io.ErrUnexpectedEOF},
	28: {"the body of the response is too large, or differs from its Content-Length", io.ErrUnexpectedEOF},
	31: {"unsupported transfer encoding", nil},
	32: {"unsupported content encoding", nil},
	33: {"timeout awaiting the response", syscall.ETIMEDOUT},
	34: {"the upgrade has failed", nil},
	35: {"the peer has broken off, or does not speak HTTP", io.ErrUnexpectedEOF},
	36: {"calls between components are nested too deeply", nil},
	37: {"the host is not configured for this request", nil},
}

// httpError reads the error of a result.
func httpError(outcome *result) error {
	code := outcome.tag(8)
	if code == internalError {
		return &Error{Text: "the host reports: " + outcome.optionalText(16)}
	}
	if known := httpErrors[code]; known != nil {
		return known
	}
	return &Error{Text: "the headers or trailers are too large"}
}
