// Sends each message to all sockets. /relay sends `news` through a socket to the address in PEER.
// It uses gorilla's package, and coder.go adds the same routes with coder's.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"sync"

	"github.com/gorilla/websocket"
)

var (
	upgrader websocket.Upgrader
	lock     sync.Mutex
	sockets  = map[*websocket.Conn]bool{}
)

func broadcast(message []byte) {
	lock.Lock()
	defer lock.Unlock()
	for socket := range sockets {
		if socket.WriteMessage(websocket.TextMessage, message) != nil {
			delete(sockets, socket)
		}
	}
}

func chat(w http.ResponseWriter, r *http.Request) {
	socket, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer socket.Close()
	lock.Lock()
	sockets[socket] = true
	lock.Unlock()
	for {
		_, message, err := socket.ReadMessage()
		if err != nil {
			log.Print("a socket has closed")
			return
		}
		broadcast(message)
	}
}

func relay(w http.ResponseWriter, r *http.Request) {
	socket, _, err := websocket.DefaultDialer.Dial("ws://"+os.Getenv("PEER")+"/chat", http.Header{"Host": {"chat.localhost"}})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer socket.Close()
	socket.WriteMessage(websocket.TextMessage, []byte("news"))
	_, message, _ := socket.ReadMessage()
	fmt.Fprintf(w, "%s", message)
}

func main() {
	http.HandleFunc("/chat", chat)
	http.HandleFunc("/relay", relay)
	http.HandleFunc("/coder/chat", coderChat)
	http.HandleFunc("/coder/relay", coderRelay)
	log.Fatal(http.ListenAndServe(":3000", nil))
}
