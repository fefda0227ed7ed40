package main

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

func addHandlers(mux *http.ServeMux) {
	target, _ := url.Parse(peer)
	mux.Handle("/proxy/", http.StripPrefix("/proxy", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}))
	mux.Handle("/same-host/", http.StripPrefix("/same-host", httputil.NewSingleHostReverseProxy(target)))
	mux.HandleFunc("GET /host", func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Host) })
	mux.HandleFunc("GET /client", func(w http.ResponseWriter, r *http.Request) {
		address, _, err := net.SplitHostPort(r.RemoteAddr)
		fmt.Fprintln(w, address, err, r.TLS != nil)
	})
	mux.Handle("GET /public/", http.StripPrefix("/public", http.FileServer(http.Dir("public"))))
	mux.Handle("GET /moved", http.RedirectHandler("/echo?moved", http.StatusFound))
	mux.HandleFunc("/echo", echo)
	mux.HandleFunc("POST /upload", upload)
	mux.HandleFunc("POST /dialog", dialog)
	mux.HandleFunc("GET /meet/{name}", meet)
	mux.HandleFunc("GET /expiring", expiring)
	mux.HandleFunc("GET /empty", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("GET /large", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, strings.Repeat("<p>", 300_000)) })
	mux.HandleFunc("GET /never", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("GET /panic", func(http.ResponseWriter, *http.Request) { panic("out of order") })
	mux.HandleFunc("GET /broken", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "half")
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	})
	mux.HandleFunc("GET /endless", func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "first\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("GET /gzip", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		packer := gzip.NewWriter(w)
		io.WriteString(packer, "unpacked")
		packer.Close()
	})
}

func echo(w http.ResponseWriter, r *http.Request) {
	hash := sha256.New()
	count, err := io.Copy(hash, r.Body)
	http.SetCookie(w, &http.Cookie{Name: "one", Value: "1"})
	http.SetCookie(w, &http.Cookie{Name: "two", Value: "2"})
	fmt.Fprintln(w, r.Method, r.RequestURI, r.ContentLength, r.UserAgent(), r.Header["X-Note"], r.Cookies())
	fmt.Fprintf(w, "%d %x %v", count, hash.Sum(nil), err)
}

func upload(w http.ResponseWriter, r *http.Request) {
	file, header, err := r.FormFile("file")
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer file.Close()
	hash := sha256.New()
	io.Copy(hash, file)
	fmt.Fprintf(w, "%s %s %d %x", r.FormValue("subject"), header.Filename, header.Size, hash.Sum(nil))
}

// dialog answers each line before the next one is sent.
func dialog(w http.ResponseWriter, r *http.Request) {
	controller := http.NewResponseController(w)
	controller.EnableFullDuplex()
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		fmt.Fprintln(w, strings.ToUpper(lines.Text()))
		controller.Flush()
	}
}

var meetings sync.Map

// meet answers only when two requests with the name are there at once.
func meet(w http.ResponseWriter, r *http.Request) {
	place, _ := meetings.LoadOrStore(r.PathValue("name"), make(chan bool))
	select {
	case place.(chan bool) <- true:
	case <-place.(chan bool):
	case <-r.Context().Done():
	}
	io.WriteString(w, "met")
}

var oneTimeCode atomic.Value

// expiring returns the state of the last code, and issues a code that a timer expires.
func expiring(w http.ResponseWriter, r *http.Request) {
	state, _ := oneTimeCode.Swap("valid").(string)
	lifetime, _ := time.ParseDuration(r.FormValue("ms") + "ms")
	time.AfterFunc(lifetime, func() {
		// Like a cleanup that passes each entry through a channel.
		for range 1000 {
			runtime.Gosched()
		}
		oneTimeCode.Store("expired")
	})
	io.WriteString(w, cmp.Or(state, "none"))
}
