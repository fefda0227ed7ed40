package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

const (
	noBody    = "\r\n"
	halfBody  = "Content-Length: 8\r\n\r\nhalf"
	halfChunk = "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"
)

// connectionChecks must pass with a plain and with a wrapped listener, which get their requests in different ways.
func connectionChecks(native string) map[string]check {
	checks := map[string]check{
		"GET with a body":  request("GET", "/connection/request", []byte("query")),
		"pragma":           request("GET", "/connection/request?a=%20;b", nil, "Pragma", "no-cache"),
		"large head":       request("GET", "/echo", nil, "X-Note", strings.Repeat("x", 12_000)),
		"unread body":      request("POST", "/connection/headers", make([]byte, 1000)),
		"HEAD of a stream": request("HEAD", "/connection/copy", nil),
		"chunks":           text("POST", "request", halfChunk+"5000\r\n"+strings.Repeat("x", 0x5000)+"\r\n0\r\n\r\n"),
		"GET with chunks":  text("GET", "request", halfChunk+"0\r\n\r\n"),
		"stalled upload":   text("POST", "read-deadline", halfBody),
		"silent upload":    text("POST", "read-deadline", "Transfer-Encoding: chunked\r\n\r\n"),
		"close":            reports(native, "close", noBody, false),
		"unread response":  reports(native, "unread", noBody, false),
		"leave":            reports(native, "leave", noBody, true),
		"leave early":      leavesEarly(native),
		"stay":             reports(native, "stay", noBody, false),
		"cut upload":       reports(native, "cut", halfBody, true),
		"cut chunks":       reports(native, "cut", halfChunk, true),
		"panic":            fails("/panic"),
		"broken":           fails("/broken"),
		"dialog":           dialog,
	}
	for _, path := range []string{
		"hooks", "headers", "trailers", "trailers?body=text", "copy", "copy?length=200000", "hints", "hijack", "late-hijack",
		"read-deadline", "framing?Transfer-Encoding=identity", "framing?content-length=4", "framing?Content-Length=many",
	} {
		checks[path] = request("GET", "/connection/"+path, nil, "TE", "trailers")
	}
	for _, path := range []string{"goexit", "write-deadline", "write-deadline?flush", "framing?Content-Length=5"} {
		checks[path] = fails("/connection/" + path)
	}
	return checks
}

// send writes a request whose head ends with `rest`, and keeps the connection open.
func send(server, method, name, rest string) io.ReadCloser {
	host := strings.TrimPrefix(server, "http://")
	connection, err := dialLoopback("tcp", host)
	if err != nil {
		panic(err)
	}
	connection.SetDeadline(time.Now().Add(client.Timeout))
	fmt.Fprintf(connection, "%s /connection/%s HTTP/1.1\r\nHost: %s\r\n%s", method, name, host, rest)
	return connection
}

func text(method, name, rest string) check {
	return func(server string) string {
		connection := send(server, method, name, rest)
		defer connection.Close()
		return describe(http.ReadResponse(bufio.NewReader(connection), nil))
	}
}

// reports waits until the handler tells the native server that it has seen what it expects.
func reports(native, name, rest string, leaves bool) check {
	return func(server string) string {
		connection := send(server, "POST", name, rest)
		defer connection.Close()
		if leaves {
			connection.Read(make([]byte, 1))
			connection.Close()
		}
		return request("GET", "/meet/"+name, nil)(native)
	}
}

// leavesEarly closes the connection before the head of the response.
func leavesEarly(native string) check {
	return func(server string) string {
		connection := send(server, "GET", "leave-early", noBody)
		request("GET", "/meet/arrived", nil)(native)
		connection.Close()
		return request("GET", "/meet/leave-early", nil)(native)
	}
}

func restart(server string) string {
	return text("GET", "shutdown", noBody)(server) + text("GET", "hooks", noBody)(server)
}
