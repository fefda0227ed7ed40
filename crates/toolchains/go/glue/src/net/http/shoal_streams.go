package http

import (
	"internal/shoal"
	"io"
	"net"
	"slices"
)

// With `listen`, the node sends a WebSocket or a request of HTTP/2 as a call with this header. Its two bodies are the bytes of a connection.
const shoalStreamHeader = "x-shoal-stream"

func shoalIsStream(head shoal.Request) bool {
	return slices.ContainsFunc(head.Headers, func(field shoal.Field) bool { return field.Name == shoalStreamHeader })
}

// shoalRelayStream copies between the call and a connection to the program's listener. After an error the exchange is still open.
func shoalRelayStream(exchange *shoal.Exchange, request *shoalRequest, connection *net.TCPConn) error {
	defer connection.Close()
	outgoing, err := exchange.Respond(StatusOK, nil, -1)
	if err != nil {
		return err
	}
	exchange.Go(func() {
		if !outgoing.AwaitSent() {
			connection.Close()
		}
	})
	exchange.Go(func() {
		shoalCopyIdle(connection, func(buffer []byte) (int, error) { return request.body.Read(buffer, nil) })
		connection.CloseWrite()
	})
	shoalCopyIdle(outgoing, connection.Read)
	outgoing.Finish(nil)
	request.body.Close()
	exchange.Release()
	return nil
}

// shoalCopyIdle copies until either side ends. Most connections are idle, so each holds only a small buffer.
func shoalCopyIdle(to io.Writer, read func([]byte) (int, error)) {
	buffer := make([]byte, 4<<10)
	for {
		count, err := read(buffer)
		if count > 0 {
			if _, err := to.Write(buffer[:count]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}
