// Command limits leaves files in /tmp.
package main

import (
	"log"
	"net/http"
	"os"
)

func main() {
	for path, file := range map[string]string{"/scratch": "/tmp/page.cache", "/upload": "/tmp/photo.png"} {
		http.HandleFunc(path, func(http.ResponseWriter, *http.Request) {
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				panic(err)
			}
		})
	}
	log.Fatal(http.ListenAndServe(":8080", nil))
}
