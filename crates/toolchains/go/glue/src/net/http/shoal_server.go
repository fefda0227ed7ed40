package http

import (
	"bufio"
	"crypto/tls"
	"errors"
	"internal/shoal"
	"io"
	"log"
	"net"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"
)

var errShoalNoResponse = errors.New("the server has closed the connection without a response, as after a panic or a WriteTimeout")

// The node sends this method to start the program and to keep it running.
const shoalWakeMethod = "SHOAL-WAKE"

type shoalBuffer [32 << 10]byte

var shoalBuffers = sync.Pool{New: func() any { return new(shoalBuffer) }}

// The open requests that have reached the gateway over TLS.
var shoalSecured = map[*net.TCPAddr]*tls.ConnectionState{}

func init() { shoal.Handler = shoalServe }

// shoalServe passes a request to the program's own server, on a connection of its own.
func shoalServe(exchange *shoal.Exchange) {
	request := shoalReceive(exchange)
	client := shoalClientOf(request.Request)
	if request.IsSecure {
		shoalSecured[client] = &tls.ConnectionState{HandshakeComplete: true, ServerName: (&url.URL{Host: request.Authority}).Hostname()}
		defer delete(shoalSecured, client)
	}
	if err := shoalDeliver(exchange, request, client); err != nil {
		log.Print(err)
		request.body.Close()
		exchange.Refuse(err.Error())
		exchange.Release()
	}
}

// shoalDeliver uses a direct connection if the server allows it, and otherwise HTTP/1.1 on a connection in memory.
// After an error the exchange is still open.
func shoalDeliver(exchange *shoal.Exchange, request *shoalRequest, client *net.TCPAddr) error {
	listener, err := net.ShoalAwaitListener()
	if err != nil {
		return err
	}
	if request.Method == shoalWakeMethod {
		return shoalAnswerWake(exchange, request)
	}
	if acceptor, isDirect := shoalAcceptors[listener.Addr()]; isDirect && request.hasPath() && !request.isStream {
		direct := &shoalDirect{exchange: exchange, request: request}
		connection, err := listener.Wrap(direct, client)
		if err == nil {
			acceptor.serve(connection, direct)
		}
		return err
	}
	connection, err := listener.Connect(client)
	if err != nil {
		return err
	}
	if request.isStream {
		return shoalRelayStream(exchange, request, connection)
	}
	go shoalWriteRequest(connection, request)
	shoalRelay(exchange, connection, request.Method)
	request.body.Close()
	exchange.Release()
	return nil
}

// shoalAnswerWake tells the node that the program listens.
func shoalAnswerWake(exchange *shoal.Exchange, request *shoalRequest) error {
	outgoing, err := exchange.Respond(StatusNoContent, nil, 0)
	if err != nil {
		return err
	}
	exchange.Go(func() { outgoing.AwaitSent() })
	outgoing.Finish(nil)
	request.body.Close()
	exchange.Release()
	return nil
}

// shoalRelay parses a response and passes it to the host.
func shoalRelay(exchange *shoal.Exchange, connection net.Conn, method string) {
	defer connection.Close()
	reader := newBufioReader(connection)
	defer putBufioReader(reader)
	response, err := shoalReadResponse(reader, method)
	if err != nil {
		exchange.Refuse(err.Error())
		return
	}
	for name := range response.Trailer {
		response.Header.Add("Trailer", name)
	}
	length := response.ContentLength
	if response.Body == NoBody {
		length = 0
	}
	outgoing, err := exchange.Respond(response.StatusCode, shoalFields(response.Header, nil), length)
	if err != nil {
		exchange.Refuse(err.Error())
		return
	}
	exchange.Go(func() {
		if !outgoing.AwaitSent() {
			// The server cancels the context of the request.
			connection.Close()
		}
	})
	shoalRelayBody(outgoing, response, connection)
}

func shoalRelayBody(outgoing *shoal.Outgoing, response *Response, connection net.Conn) {
	if _, err := shoalCopy(outgoing, response.Body); err != nil {
		outgoing.Abort()
		return
	}
	outgoing.Finish(shoalFields(response.Trailer, nil))
	// The server closes the connection when the handler has returned.
	io.Copy(io.Discard, connection)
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
			return nil, errShoalNoResponse
		case err != nil:
			return nil, err
		case response.StatusCode == StatusSwitchingProtocols:
			return nil, errors.New("only a WebSocket to a component with `listen` can switch protocols")
		case response.StatusCode >= StatusOK:
			return response, nil
		}
	}
}

func shoalWriteRequest(connection *net.TCPConn, request *shoalRequest) {
	buffer := shoalBuffers.Get().(*shoalBuffer)
	defer shoalBuffers.Put(buffer)
	_, err := connection.Write(request.head())
	for err == nil {
		var count int
		if count, err = request.readBody(buffer[:], nil); err == nil {
			_, err = connection.Write(buffer[:count])
		} else if err != io.EOF {
			connection.CloseWrite()
		}
	}
}

// shoalFields returns the fields that Header.WriteSubset would write.
func shoalFields(header Header, excluded map[string]bool) []shoal.Field {
	var fields []shoal.Field
	for name, values := range header {
		if excluded[name] || !httpguts.ValidHeaderFieldName(name) {
			continue
		}
		for _, value := range values {
			fields = append(fields, shoal.Field{Name: strings.ToLower(name), Value: textproto.TrimString(headerNewlineToSpace.Replace(value))})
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
