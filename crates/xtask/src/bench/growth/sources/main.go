// Answers `/OPERATION?n=N`.
package main

import (
	"encoding/json"
	"fmt"
	"html/template"
	"log"
	"net/http"
	"os"
	"strconv"
)

type order struct {
	ID       int
	Customer string
	Tags     []string
}

var page = template.Must(template.New("").Parse(`{{range .}}<a href="/orders/{{.ID}}">{{.Customer}}</a>{{end}}`))

var operations = map[string]func(w http.ResponseWriter, n int) error{
	"json": func(w http.ResponseWriter, n int) error {
		text, err := json.Marshal(orders(n))
		if err != nil {
			return err
		}
		var parsed []order
		if err := json.Unmarshal(text, &parsed); err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(parsed)
	},
	"template": func(w http.ResponseWriter, n int) error { return page.Execute(w, orders(n)) },
	"goroutines": func(w http.ResponseWriter, n int) error {
		results, sum := make(chan int), 0
		for id := range n {
			go func() { results <- id }()
		}
		for range n {
			sum += <-results
		}
		_, err := fmt.Fprint(w, sum)
		return err
	},
	"events": func(w http.ResponseWriter, n int) error {
		w.Header().Set("Content-Type", "text/event-stream")
		for id := range n {
			fmt.Fprintf(w, "data: order %d\n\n", id)
			if err := http.NewResponseController(w).Flush(); err != nil {
				return err
			}
		}
		return nil
	},
}

func orders(n int) []order {
	found := make([]order, n)
	for id := range found {
		found[id] = order{id, fmt.Sprint("customer ", id), []string{"a", "b"}}
	}
	return found
}

func main() {
	for name, operation := range operations {
		http.HandleFunc("GET /"+name, func(w http.ResponseWriter, r *http.Request) {
			n, err := strconv.Atoi(r.FormValue("n"))
			if err == nil {
				err = operation(w, n)
			}
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
