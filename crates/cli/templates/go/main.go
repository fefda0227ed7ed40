// An HTTP server that answers JSON with JSON. It also runs without Shoal: go run ./src
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
)

func main() {
	log.Fatal(http.ListenAndServe(":"+cmp.Or(os.Getenv("PORT"), "3000"), routes()))
}

func routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { reply(w, http.StatusOK, greet("world")) })
	mux.HandleFunc("POST /{$}", greetByName)
	mux.HandleFunc("POST /visits", visit)
	return mux
}

type answer struct {
	Message string `json:"message"`
}

func greet(name string) answer {
	// Set by `env` in app.yaml.
	return answer{fmt.Sprintf("%s, %s!", cmp.Or(os.Getenv("GREETING"), "Hello"), name)}
}

func greetByName(w http.ResponseWriter, r *http.Request) {
	var question struct{ Name *string }
	if err := json.NewDecoder(r.Body).Decode(&question); err != nil || question.Name == nil {
		reply(w, http.StatusBadRequest, answer{`expected JSON like {"name": "Ada"}`})
		return
	}
	reply(w, http.StatusOK, greet(*question.Name))
}

func visit(w http.ResponseWriter, _ *http.Request) {
	visits, err := countVisit()
	if err != nil {
		log.Print(err)
		reply(w, http.StatusInternalServerError, answer{"the visit was not counted"})
		return
	}
	reply(w, http.StatusOK, map[string]int{"visits": visits})
}

func countVisit() (visits int, err error) {
	// `counters` is the link to the Store in app.yaml.
	response, err := http.Post("http://counters.internal/visits?add=1", "text/plain", nil)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("the Store answered %s", response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&visits)
	return visits, err
}

func reply(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(value); err != nil {
		log.Print(err)
	}
}
