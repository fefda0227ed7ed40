package http

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"errors"
	"internal/shoal"
	"io"
	"log"
	"net"
	"net/http/internal"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// How long the first bytes of a body without a length may take, before the request counts as having one.
const shoalBodyPatience = 100 * time.Millisecond

type shoalBuffer [32 << 10]byte

var shoalBuffers = sync.Pool{New: func() any { return new(shoalBuffer) }}

// The open requests that have reached the gateway over TLS.
var shoalSecured = map[*net.TCPAddr]*tls.ConnectionState{}

func init() { shoal.Handler = shoalServe }

// shoalServe passes a request to the program's own server as HTTP/1.1, on a connection of its own in memory.
func shoalServe(exchange *shoal.Exchange) {
	head, body := exchange.Receive()
	defer body.Close()
	client := shoalClientOf(head)
	if head.IsSecure {
		shoalSecured[client] = &tls.ConnectionState{HandshakeComplete: true, ServerName: (&url.URL{Host: head.Authority}).Hostname()}
		defer delete(shoalSecured, client)
	}
	connection, err := net.ShoalConnect(client)
	if err != nil {
		log.Print(err)
		exchange.Refuse(err.Error())
		return
	}
	defer connection.Close()
	go shoalWriteRequest(connection, head, body)
	reader := newBufioReader(connection)
	defer putBufioReader(reader)
	response, err := shoalReadResponse(reader, head.Method)
	if err != nil {
		exchange.Refuse(err.Error())
		return
	}
	for name := range response.Trailer {
		response.Header.Add("Trailer", name)
	}
	outgoing, err := exchange.Respond(response.StatusCode, shoalFields(response.Header), response.Body != NoBody)
	if err != nil {
		exchange.Refuse(err.Error())
		return
	}
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		if !outgoing.AwaitSent() {
			// The server cancels the context of the request.
			connection.Close()
		}
	}()
	if _, err := shoalCopy(outgoing, response.Body); err != nil {
		outgoing.Abort()
		connection.Close()
	} else {
		outgoing.Finish(shoalFields(response.Trailer))
		// The server closes the connection when the handler has returned.
		io.Copy(io.Discard, reader)
	}
	<-sent
}

// shoalClientOf returns the address that the gateway has appended. Without one it is 0.0.0.0, which no handler trusts.
func shoalClientOf(head shoal.Request) *net.TCPAddr {
	var last string
	for _, field := range head.Headers {
		if field.Name == "x-forwarded-for" {
			last = field.Value[strings.LastIndexByte(field.Value, ',')+1:]
		}
	}
	if ip := net.ParseIP(strings.TrimSpace(last)); ip != nil {
		return &net.TCPAddr{IP: ip}
	}
	return &net.TCPAddr{IP: net.IPv4zero}
}

// shoalTLSOf finds a request by the address of its connection, which also a wrapped listener passes on.
func shoalTLSOf(remote net.Addr) *tls.ConnectionState {
	client, _ := remote.(*net.TCPAddr)
	return shoalSecured[client]
}

func shoalReadResponse(reader *bufio.Reader, method string) (*Response, error) {
	for {
		response, err := ReadResponse(reader, &Request{Method: method})
		switch {
		case errors.Is(err, io.ErrUnexpectedEOF):
			return nil, errors.New("the server has closed the connection without a response, as after a panic or a WriteTimeout")
		case err != nil:
			return nil, err
		case response.StatusCode == StatusSwitchingProtocols:
			return nil, errors.New("a sandbox cannot switch protocols: set `websocket: true` on the route")
		case response.StatusCode >= StatusOK:
			return response, nil
		}
	}
}

func shoalWriteRequest(connection net.Conn, head shoal.Request, body *shoal.Incoming) {
	buffer := shoalBuffers.Get().(*shoalBuffer)
	defer shoalBuffers.Put(buffer)
	// The gateway has answered Expect.
	fields := slices.DeleteFunc(head.Headers, func(field shoal.Field) bool { return field.Name == "host" || field.Name == "expect" })
	fields = append(fields, shoal.Field{Name: "host", Value: head.Authority}, shoal.Field{Name: "connection", Value: "close"})
	hasLength := slices.ContainsFunc(fields, func(field shoal.Field) bool { return field.Name == "content-length" })
	var count int
	var err error
	if !hasLength {
		late := make(chan struct{})
		timer := time.AfterFunc(shoalBodyPatience, func() { close(late) })
		count, err = body.Read(buffer[:], late)
		timer.Stop()
	}
	isChunked := !hasLength && err != io.EOF
	var content io.Writer = connection
	if isChunked {
		fields = append(fields, shoal.Field{Name: "transfer-encoding", Value: "chunked"})
		content = internal.NewChunkedWriter(connection)
	}
	connection.Write(shoalAppendFields([]byte(head.Method+" "+cmp.Or(head.Target, "/")+" HTTP/1.1\r\n"), fields))
	if err == shoal.ErrStopped {
		err = nil
	}
	for err == nil {
		if count > 0 {
			if _, err := content.Write(buffer[:count]); err != nil {
				return
			}
		}
		count, err = body.Read(buffer[:], nil)
	}
	if err != io.EOF {
		connection.(*net.TCPConn).CloseWrite()
	} else if isChunked {
		connection.Write(shoalAppendFields([]byte("0\r\n"), body.Trailers))
	}
}

func shoalAppendFields(text []byte, fields []shoal.Field) []byte {
	for _, field := range fields {
		text = append(append(text, field.Name...), ": "...)
		text = append(append(text, field.Value...), "\r\n"...)
	}
	return append(text, "\r\n"...)
}

func shoalFields(header Header) []shoal.Field {
	var fields []shoal.Field
	for name, values := range header {
		for _, value := range values {
			fields = append(fields, shoal.Field{Name: strings.ToLower(name), Value: strings.Trim(value, " \t")})
		}
	}
	slices.SortStableFunc(fields, func(a, b shoal.Field) int { return strings.Compare(a.Name, b.Name) })
	return fields
}

func shoalCopy(to io.Writer, from io.Reader) (int64, error) {
	buffer := shoalBuffers.Get().(*shoalBuffer)
	defer shoalBuffers.Put(buffer)
	return io.CopyBuffer(to, from, buffer[:])
}
