// An ordinary server, which runs natively and on Shoal. With an argument it does a task and ends.
//
// It is built without modules, which would otherwise mean the behavior of Go 1.20.
//
//go:debug default=go1.24
package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// A probe says what it has found. The native server is the peer of both.
type probe func(context.Context) (any, error)

var (
	secret = os.Getenv("SECRET")
	peer   = "http://" + os.Getenv("PEER")
	probes = map[string]probe{}
)

func init() {
	// Initialization can wait.
	<-time.After(time.Millisecond)
}

func main() {
	if len(os.Args) > 1 {
		runTask(os.Args[1])
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// A second server, as for metrics, gets no requests, not even while it is the only one.
	go http.ListenAndServe("localhost:0", http.NotFoundHandler())
	time.Sleep(50 * time.Millisecond)
	go serve(routes())
	<-ctx.Done()
}

func routes() http.Handler {
	mux := http.NewServeMux()
	addHandlers(mux)
	for name, handler := range connectionHandlers {
		mux.Handle("/connection/"+name, handler)
	}
	mux.HandleFunc("GET /probes", func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range slices.Sorted(maps.Keys(probes)) {
			fmt.Fprintln(w, name)
		}
	})
	mux.HandleFunc("GET /probes/{name}", func(w http.ResponseWriter, r *http.Request) {
		found, err := probes[r.PathValue("name")](r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, found)
	})
	return mux
}
