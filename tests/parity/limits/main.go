// Command limits leaves files in /tmp, sends large responses, and computes for a profile.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
)

//go:noinline
func threeParts(rounds int) (sum int) {
	for round := range 3 * rounds {
		sum ^= round
	}
	return sum
}

//go:noinline
func onePart(rounds int) (sum int) {
	for round := range rounds {
		sum ^= round
	}
	return sum
}

func main() {
	for path, rounds := range map[string]int{"/short": 200_000, "/long": 50_000_000} {
		http.HandleFunc(path, func(response http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(response, threeParts(rounds), onePart(rounds))
		})
	}
	for path, file := range map[string]string{"/scratch": "/tmp/page.cache", "/upload": "/tmp/photo.png"} {
		http.HandleFunc(path, func(http.ResponseWriter, *http.Request) {
			for _, name := range []string{"/tmp/scratch/notes", file} {
				if err := os.WriteFile(name, nil, 0o600); err != nil {
					panic(err)
				}
			}
		})
	}
	http.HandleFunc("/transfer", func(_ http.ResponseWriter, request *http.Request) {
		for _, step := range []string{"/debit", "/credit"} {
			call, _ := http.NewRequestWithContext(request.Context(), "GET", os.Getenv("PEER")+step, nil)
			if response, err := http.DefaultClient.Do(call); err == nil {
				response.Body.Close()
			}
		}
	})
	responses := 0
	http.HandleFunc("/large", func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(response, responses, strings.Repeat(" ", 4<<20))
		responses++
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
