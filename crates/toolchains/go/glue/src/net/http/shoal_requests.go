package http

import (
	"cmp"
	"internal/shoal"
	"io"
	"net/textproto"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// How long the first byte of a body without a length may take, before the request counts as having a body.
const shoalBodyPatience = 100 * time.Millisecond

// A shoalRequest is a request from the host, with the headers and the body framing of HTTP/1.1.
type shoalRequest struct {
	shoal.Request
	body      *shoal.Incoming
	isChunked bool
	// Its body is a connection.
	isStream bool
	// The last chunk, and the part of it that is still to be read.
	chunk, unread []byte
	hasEnded      bool
}

func shoalReceive(exchange *shoal.Exchange) *shoalRequest {
	r := new(shoalRequest)
	r.Request, r.body = exchange.Receive()
	if r.isStream = shoalIsStream(r.Request); r.isStream {
		return r
	}
	r.Target = cmp.Or(r.Target, "/")
	// The gateway has answered Expect.
	r.Headers = slices.DeleteFunc(r.Headers, func(field shoal.Field) bool { return field.Name == "host" || field.Name == "expect" })
	r.Headers = append(r.Headers, shoal.Field{Name: "host", Value: r.Authority}, shoal.Field{Name: "connection", Value: "close"})
	if slices.ContainsFunc(r.Headers, func(field shoal.Field) bool { return field.Name == "content-length" }) {
		return r
	}
	buffer := shoalBuffers.Get().(*shoalBuffer)
	defer shoalBuffers.Put(buffer)
	late := make(chan struct{})
	timer := time.AfterFunc(shoalBodyPatience, func() { close(late) })
	count, err := r.body.Read(buffer[:], late)
	timer.Stop()
	if err == io.EOF {
		r.hasEnded = true
		return r
	}
	r.isChunked = true
	r.Headers = append(r.Headers, shoal.Field{Name: "transfer-encoding", Value: "chunked"})
	r.setChunk(buffer[:count])
	return r
}

// readBody returns the bytes that follow the head on a connection.
func (r *shoalRequest) readBody(buffer []byte, stop <-chan struct{}) (int, error) {
	if len(r.unread) == 0 {
		if r.hasEnded {
			return 0, io.EOF
		}
		count, err := r.body.Read(buffer, stop)
		switch {
		case r.isChunked && err == nil:
			r.setChunk(buffer[:count])
		case r.isChunked && err == io.EOF:
			r.unread, r.hasEnded = shoalAppendFields([]byte("0\r\n"), r.body.Trailers), true
		default:
			return count, err
		}
	}
	count := copy(buffer, r.unread)
	r.unread = r.unread[count:]
	return count, nil
}

func (r *shoalRequest) setChunk(content []byte) {
	if len(content) > 0 {
		r.chunk = append(strconv.AppendInt(r.chunk[:0], int64(len(content)), 16), crlf...)
		r.chunk = append(append(r.chunk, content...), crlf...)
		r.unread = r.chunk
	}
}

func (r *shoalRequest) head() []byte {
	return shoalAppendFields([]byte(r.Method+" "+r.Target+" HTTP/1.1\r\n"), r.Headers)
}

// headLength is len(r.head()).
func (r *shoalRequest) headLength() int {
	length := len(r.Method) + len(r.Target) + len("  HTTP/1.1\r\n\r\n")
	for _, field := range r.Headers {
		length += len(field.Name) + len(field.Value) + len(": \r\n")
	}
	return length
}

// convert returns what readRequest would parse from r.head(), for a target that is a path.
func (r *shoalRequest) convert() (*Request, error) {
	address, err := url.ParseRequestURI(r.Target)
	if err != nil {
		return nil, err
	}
	header, values := make(Header, len(r.Headers)), make([]string, len(r.Headers))
	for index, field := range r.Headers {
		name := CanonicalHeaderKey(field.Name)
		values[index] = textproto.TrimString(field.Value)
		if earlier := header[name]; earlier != nil {
			header[name] = append(earlier, values[index])
		} else {
			header[name] = values[index : index+1 : index+1]
		}
	}
	fixPragmaCacheControl(header)
	return &Request{
		Method: r.Method, URL: address, RequestURI: r.Target, Host: r.Authority, Header: header,
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Close: true, Body: NoBody,
	}, nil
}

func (r *shoalRequest) hasPath() bool { return strings.HasPrefix(r.Target, "/") }

func shoalAppendFields(text []byte, fields []shoal.Field) []byte {
	for _, field := range fields {
		text = append(append(text, field.Name...), ": "...)
		text = append(append(text, field.Value...), "\r\n"...)
	}
	return append(text, "\r\n"...)
}
