// Serves handlers.json with ServeMux, and prints its name and port. A handler names its guard in x-guard.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
)

func main() {
	var handlers []struct {
		Path, Guard, Method string
		Exact               bool
	}
	text, err := os.ReadFile("handlers.json")
	if err != nil {
		log.Fatal(err)
	}
	if err := json.Unmarshal(text, &handlers); err != nil {
		log.Fatal(err)
	}
	for _, handler := range handlers {
		pattern := strings.TrimSpace(handler.Method + " " + handler.Path)
		answer := func(response http.ResponseWriter, _ *http.Request) { response.Header().Set("x-guard", handler.Guard) }
		http.HandleFunc(pattern, answer)
		if !handler.Exact {
			http.HandleFunc(pattern+"/", answer)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("servemux", listener.Addr().(*net.TCPAddr).Port)
	log.Fatal(http.Serve(listener, nil))
}
