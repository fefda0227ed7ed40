// A service on net/http with a small JSON response. It prints its port.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"time"
)

type order struct {
	ID     int      `json:"id"`
	Status string   `json:"status"`
	Tags   []string `json:"tags"`
}

func main() {
	http.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(order{ID: 1, Status: r.URL.Query().Get("status"), Tags: []string{"a", "b"}})
	})
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDRESS"), ":3000"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	server := &http.Server{ReadTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second}
	log.Fatal(server.Serve(listener))
}
