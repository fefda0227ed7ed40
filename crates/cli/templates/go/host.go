// Package host connects net/http to the host: requests reach an http.Handler, and the default client sends through it.
package host

import "net/http"

var handler http.Handler = http.DefaultServeMux

// Handle sets the handler of all requests. Call it from init.
func Handle(h http.Handler) { handler = h }
