// A program for one process. It connects to a database when it starts, and sends it KEY at every tick.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"time"
)

var visits int

func main() {
	if len(os.Args) > 1 {
		failToStart(os.Args[1])
		return
	}
	key := os.Getenv("KEY")
	if key == "" {
		panic("KEY is empty")
	}
	database, err := net.Dial("tcp", "127.0.0.1:"+os.Getenv("DATABASE"))
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for range time.Tick(50 * time.Millisecond) {
			fmt.Fprint(database, key)
		}
	}()
	go http.ListenAndServe("localhost:6060", nil)
	http.ListenAndServe(":3000", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		visits++
		if key == "x" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(w, key, " ", visits)
	}))
}

func failToStart(mistake string) {
	switch mistake {
	case "return":
		fmt.Println("usage: ticker serve")
	case "directory":
		entries, err := os.ReadDir(".")
		log.Fatalln(len(entries), "files:", err, os.MkdirAll(".", 0o700))
	case "disk":
		log.Fatal(os.MkdirAll("data/uploads", 0o700))
	case "ports":
		go http.ListenAndServe(":3001", nil)
		http.ListenAndServe(":3002", nil)
	}
}
