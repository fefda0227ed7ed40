// Sends the same requests to a native server and to Shoal, and fails if their answers differ: compare NATIVE SHOAL WRAPPED
package main

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

var client = &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{Dial: dialLoopback}}

// dialLoopback ignores the host: not every machine resolves the names below localhost.
func dialLoopback(network, address string) (net.Conn, error) {
	_, port, _ := net.SplitHostPort(address)
	return net.Dial(network, "127.0.0.1:"+port)
}

// A check returns what must be the same for both servers.
type check func(server string) string

func main() {
	native, shoal, wrapped := os.Args[1], os.Args[2], os.Args[3]
	checks := requests()
	listed, err := client.Get(native + "/probes")
	if err != nil {
		panic(err)
	}
	for names := bufio.NewScanner(listed.Body); names.Scan(); {
		checks["probe "+names.Text()] = request("GET", "/probes/"+names.Text(), nil)
	}
	differences := compare(checks, native, shoal)
	// A shutdown closes connections that other checks would reuse, so it comes last.
	for _, checks := range []map[string]check{connectionChecks(native), {"restart": restart}} {
		differences += compare(checks, native, shoal) + compare(checks, native, wrapped)
	}
	os.Exit(min(differences, 1))
}

func compare(checks map[string]check, native, shoal string) int {
	differences := 0
	for name, check := range checks {
		if expected, got := check(native), check(shoal); expected != got || strings.HasPrefix(expected, "500") {
			fmt.Printf("%s\n  native: %s\n  Shoal:  %s\n", name, expected, got)
			differences++
		}
	}
	fmt.Printf("%d of %d differ at %s\n", differences, len(checks), shoal)
	return differences
}

func requests() map[string]check {
	binary := make([]byte, 20<<20)
	for at := range binary {
		binary[at] = byte(at + at>>11)
	}
	var form bytes.Buffer
	parts := multipart.NewWriter(&form)
	parts.WriteField("subject", "Größe")
	file, _ := parts.CreateFormFile("file", "größe.bin")
	file.Write(binary)
	parts.Close()
	return map[string]check{
		"headers":     request("GET", "/echo?q=%C3%A4+b", nil, "X-Note", "one", "X-Note", "zwö", "Cookie", "a=1; b=2"),
		"head":        request("HEAD", "/public/hello.txt", nil),
		"range":       request("GET", "/public/hello.txt", nil, "Range", "bytes=1-3"),
		"no body":     request("POST", "/echo", nil),
		"own method":  request("PURGE", "/echo", binary[:100_000]),
		"no content":  request("GET", "/empty", nil),
		"not found":   request("GET", "/nothing", nil),
		"not allowed": request("DELETE", "/large", nil),
		"large":       request("GET", "/large", nil),
		"upload":      request("POST", "/upload", form.Bytes(), "Content-Type", parts.FormDataContentType()),
		"proxy":       request("PUT", "/proxy/echo", binary[:1<<20], "X-Note", "passed on"),
		"same host":   request("GET", "/same-host/host", nil, "Host", "localhost"),
		"client":      fromElsewhere,
		"burst":       burst,
		"next burst":  burst,
	}
}

func request(method, path string, body []byte, headers ...string) check {
	return func(server string) string {
		request, _ := http.NewRequest(method, server+path, bytes.NewReader(body))
		for at := 0; at < len(headers); at += 2 {
			request.Header.Add(headers[at], headers[at+1])
		}
		request.Host = request.Header.Get("Host")
		return describe(client.Do(request))
	}
}

func describe(response *http.Response, err error) string {
	if err != nil {
		return "500 " + err.Error()
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	headers := fmt.Sprint(response.Header["Content-Type"], response.Header["Set-Cookie"], response.Header["X-Note"], response.Trailer)
	return fmt.Sprintf("%d %s %.600q %x %v", response.StatusCode, headers, content, sha256.Sum256(content), err)
}

// fails accepts an error of the gateway for a connection that closes.
func fails(path string) check {
	return func(server string) string {
		response, err := client.Get(server + path)
		if err == nil {
			_, err = io.ReadAll(response.Body)
		}
		return fmt.Sprint(err != nil || response.StatusCode >= 500)
	}
}

// fromElsewhere has another address than the server, and claims a third.
func fromElsewhere(server string) string {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	request, _ := http.NewRequest("GET", server+"/client", nil)
	request.Header.Set("X-Forwarded-For", "127.0.0.3")
	response, err := (&http.Transport{DialContext: dialer.DialContext}).RoundTrip(request)
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return "this machine has only one address for loopback"
	} else if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	return fmt.Sprint(string(content), err)
}

func dialog(server string) string {
	body, questions := io.Pipe()
	go io.WriteString(questions, "one\n")
	response, err := client.Post(server+"/dialog", "text/plain", body)
	if err != nil {
		return err.Error()
	}
	answers := bufio.NewReader(response.Body)
	first, _ := answers.ReadString('\n')
	io.WriteString(questions, "two\n")
	questions.Close()
	rest, err := io.ReadAll(answers)
	return fmt.Sprint(first, string(rest), err)
}

// burst mixes queries, calls and panics. Each request must get its own answer.
func burst(server string) string {
	answers := make([]string, 90)
	var group sync.WaitGroup
	for number := range answers {
		group.Add(1)
		go func() {
			defer group.Done()
			note := fmt.Sprint("note ", number)
			kinds := []check{request("GET", "/probes/query", nil), request("POST", "/proxy/echo", []byte(note), "X-Note", note), fails("/panic")}
			answers[number] = kinds[number%len(kinds)](server)
		}()
	}
	group.Wait()
	return strings.Join(answers, "\n")
}
