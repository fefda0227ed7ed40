package main

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"

	// The earlier name of github.com/coder/websocket, which Debian has.
	"nhooyr.io/websocket"
)

var coderSockets sync.Map

func coderChat(w http.ResponseWriter, r *http.Request) {
	socket, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	coderSockets.Store(socket, true)
	defer coderSockets.Delete(socket)
	for {
		kind, message, err := socket.Read(r.Context())
		if err != nil {
			return
		}
		for other := range coderSockets.Range {
			other.(*websocket.Conn).Write(r.Context(), kind, message)
		}
	}
}

// This client sends its handshake with an http.Client.
func coderRelay(w http.ResponseWriter, r *http.Request) {
	_, port, _ := strings.Cut(os.Getenv("PEER"), ":")
	socket, _, err := websocket.Dial(r.Context(), "ws://localhost:"+port+"/coder/chat", nil)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	socket.Write(r.Context(), websocket.MessageText, []byte("news"))
	_, message, _ := socket.Read(r.Context())
	fmt.Fprintf(w, "%s %v", message, socket.Close(websocket.StatusNormalClosure, ""))
}
