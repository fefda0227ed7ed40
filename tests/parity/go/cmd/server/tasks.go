package main

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"
)

func runTask(name string) {
	switch name {
	case "exit":
		time.Sleep(time.Millisecond)
		fmt.Println("last words", os.Args[2:])
		os.Exit(7)
	case "unconfigured":
		os.Stat("settings.json")
		os.Open("/etc/settings.json")
		executable, _ := os.Executable()
		os.Open(executable)
		_, err := os.ReadFile(".env")
		if len(os.Args) > 2 {
			panic(err)
		}
		fmt.Println("cannot load the settings")
		os.Exit(1)
	case "deadlock":
		<-make(chan int)
	case "panic":
		go func() { panic("out of order") }()
		select {}
	case "draw":
		fmt.Println("drawn:" + rand.Text())
	case "hash":
		pbkdf2.Key(sha256.New, "password", nil, 1<<30, 32)
	case "roots":
		roots, err := x509.SystemCertPool()
		fmt.Println("has authorities:", err == nil && len(roots.Subjects()) > 100)
	case "discard":
		discardErrors()
	case "refusals":
		_, err := http.Get(os.Args[2])
		fmt.Println(err)
		_, err = net.Dial("tcp", os.Args[2][len("http://"):])
		fmt.Println(err)
		_, err = os.ReadFile(".env")
		fmt.Println("is missing:", os.IsNotExist(err))
	}
}
