// Holds each request until a second request arrives. Both then log the id that they have received.
package main

import (
	"fmt"
	"net/http"
	"os"
	"sync"
)

func main() {
	var pair sync.WaitGroup
	pair.Add(2)
	jobs := make(chan chan struct{})
	go func() {
		for done := range jobs {
			fmt.Println("unknown")
			close(done)
		}
	}()
	http.ListenAndServe(":3000", http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		id := request.Header.Get("X-Request-Id")
		pair.Done()
		pair.Wait()
		fmt.Println("own", id)
		fmt.Print("unknown\nunknown\n")
		done := make(chan struct{})
		jobs <- done
		<-done
		fmt.Fprintln(os.Stderr, "last", id)
	}))
}
