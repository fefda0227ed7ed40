package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

type connectionKey struct{}

// A history is what the hooks of the server have seen of one connection.
type history struct {
	connection net.Conn
	states     []http.ConnState
	closed     chan struct{}
}

var (
	histories sync.Map
	restarted = make(chan struct{})
)

// A wrappedListener records the connections that it accepts.
type wrappedListener struct{ net.Listener }

var accepted sync.Map

func (l wrappedListener) Accept() (net.Conn, error) {
	connection, err := l.Listener.Accept()
	accepted.Store(connection, true)
	return connection, err
}

// serve starts a new server after each shutdown.
func serve(handler http.Handler) {
	for isFirst := true; ; isFirst = false {
		listener, err := net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))
		if err != nil {
			log.Fatal(err)
		}
		if os.Getenv("WRAP") != "" {
			listener = wrappedListener{listener}
		}
		if !isFirst {
			restarted <- struct{}{}
		}
		server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, WriteTimeout: time.Hour, MaxHeaderBytes: 1000}
		server.ConnContext, server.ConnState = beginHistory, recordState
		server.Serve(listener)
	}
}

func beginHistory(ctx context.Context, connection net.Conn) context.Context {
	seen := &history{connection: connection, closed: make(chan struct{})}
	histories.Store(connection, seen)
	return context.WithValue(ctx, connectionKey{}, seen)
}

func recordState(connection net.Conn, state http.ConnState) {
	found, _ := histories.Load(connection)
	seen := found.(*history)
	if seen.states = append(seen.states, state); state == http.StateClosed {
		close(seen.closed)
	}
}

func historyOf(r *http.Request) *history { return r.Context().Value(connectionKey{}).(*history) }

// report tells a client that has left that an event has happened.
func report(event string) {
	if response, err := http.Get(peer + "/meet/" + event); err == nil {
		response.Body.Close()
	}
}

func hijack(w http.ResponseWriter, text string) {
	connection, _, _ := http.NewResponseController(w).Hijack()
	go func() {
		time.Sleep(time.Millisecond)
		io.WriteString(connection, text)
		connection.Close()
	}()
}

const soon = 10 * time.Millisecond

// The handlers below /connection/.
var connectionHandlers = map[string]http.HandlerFunc{
	"hooks": func(w http.ResponseWriter, r *http.Request) {
		seen := historyOf(r)
		connection := seen.connection.(*net.TCPConn)
		_, isAccepted := accepted.Load(seen.connection)
		fmt.Fprintln(w, seen.states[:2], connection.RemoteAddr().String() == r.RemoteAddr, isAccepted == (os.Getenv("WRAP") != ""))
		fmt.Fprintln(w, r.Context().Value(http.LocalAddrContextKey) == connection.LocalAddr(), connection.SetReadBuffer(1<<16))
	},
	"origin": func(w http.ResponseWriter, _ *http.Request) {
		stack := make([]byte, 1<<16)
		fmt.Fprint(w, "accepted: ", strings.Contains(string(stack[:runtime.Stack(stack, false)]), "created by net/http.(*Server).Serve"))
	},
	"request": func(w http.ResponseWriter, r *http.Request) {
		content, err := io.ReadAll(r.Body)
		fmt.Fprintln(w, r.Proto, r.URL, r.Header["Host"], r.Header["Cache-Control"], r.Body == http.NoBody, r.TransferEncoding)
		fmt.Fprintln(w, len(content), err, r.Trailer)
	},
	"headers": func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["X-Note"] = []string{" one\r\nSet-Cookie: two ", ""}
		w.Header()["no name"], w.Header()["Content-Type"] = []string{"dropped"}, nil
		io.WriteString(w, "<html>")
	},
	"trailers": func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "X-Sum, X-Count")
		io.WriteString(w, r.FormValue("body"))
		w.Header().Set("X-Sum", "1")
		w.Header().Set("X-Count", "2")
	},
	"framing": func(w http.ResponseWriter, r *http.Request) {
		for name, values := range r.URL.Query() {
			w.Header()[name] = values
		}
		io.WriteString(w, "four")
	},
	"copy": func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Length"] = r.URL.Query()["length"]
		io.CopyN(w, strings.NewReader(strings.Repeat("copy", 50_000)), 200_000)
	},
	"hints": func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		io.WriteString(w, strings.Repeat("<p>", 5000))
	},
	"hijack": func(w http.ResponseWriter, _ *http.Request) { hijack(w, "HTTP/1.0 201 Created\r\n\r\nby hand") },
	"late-hijack": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		w.(http.Flusher).Flush()
		hijack(w, "4\r\nlate\r\n0\r\n\r\n")
	},
	"goexit": func(http.ResponseWriter, *http.Request) { runtime.Goexit() },
	"close": func(_ http.ResponseWriter, r *http.Request) {
		historyOf(r).connection.Close()
		<-r.Context().Done()
		report("close")
	},
	"read-deadline": func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		time.AfterFunc(soon, func() { http.NewResponseController(w).SetReadDeadline(time.Now().Add(soon)) })
		_, err := io.ReadAll(r.Body)
		<-r.Context().Done()
		fmt.Fprint(w, errors.Is(err, os.ErrDeadlineExceeded))
	},
	"write-deadline": func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("flush") {
			w.(http.Flusher).Flush()
		}
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(-soon))
	},
	"unread": func(w http.ResponseWriter, _ *http.Request) {
		var err error
		for part := make([]byte, 1<<16); err == nil; {
			http.NewResponseController(w).SetWriteDeadline(time.Now().Add(20 * soon))
			_, err = w.Write(part)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			report("unread")
		}
	},
	"leave": func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "first")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		go func() {
			<-historyOf(r).closed
			report("leave")
		}()
	},
	"leave-early": func(w http.ResponseWriter, r *http.Request) {
		report("arrived")
		// The probe also passes if the client takes longer to leave.
		time.Sleep(10 * soon)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		report("leave-early")
	},
	"stay": func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "4")
		io.WriteString(w, "done")
		w.(http.Flusher).Flush()
		time.Sleep(10 * soon)
		if r.Context().Err() == nil {
			report("stay")
		}
	},
	"cut": func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		io.WriteString(w, "first")
		w.(http.Flusher).Flush()
		if _, err := io.ReadAll(r.Body); err != nil {
			report("cut")
		}
	},
	"shutdown": func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), soon)
		defer cancel()
		// It waits for this request.
		fmt.Fprint(w, ctx.Value(http.ServerContextKey).(*http.Server).Shutdown(ctx))
		<-restarted
	},
}
