package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"time"
)

func init() {
	probes["redirect"] = func(context.Context) (any, error) { return text(http.Get(peer + "/moved")) }
	probes["gzip"] = func(context.Context) (any, error) { return text(http.Get(peer + "/gzip")) }
	probes["head"] = func(context.Context) (any, error) { return text(http.Head(peer + "/public/hello.txt")) }
	probes["post"] = func(context.Context) (any, error) {
		return text(http.Post(peer+"/echo?a=%2F", "text/plain", strings.NewReader(strings.Repeat("ä", 500_000))))
	}
	probes["broken-body"] = func(context.Context) (any, error) {
		_, err := text(http.Get(peer + "/broken"))
		return err != nil, nil
	}
	probes["refused"] = func(context.Context) (any, error) {
		_, overHTTP := http.Get("http://" + os.Getenv("CLOSED"))
		_, overTCP := net.Dial("tcp", os.Getenv("CLOSED"))
		return []bool{errors.Is(overHTTP, syscall.ECONNREFUSED), errors.Is(overTCP, syscall.ECONNREFUSED)}, nil
	}
	probes["own-server"] = func(context.Context) (any, error) {
		server := httptest.NewServer(http.HandlerFunc(echo))
		defer server.Close()
		return text(http.Get(server.URL))
	}
	probes["parallel"] = parallel
	probes["timeouts"] = timeouts
	probes["transports"] = transports
	probes["guards"] = guards
	probes["unclosed"] = unclosed
	probes["dialog"] = talk
	probes["socket"] = socket
}

func text(response *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return fmt.Sprint(response.Status, response.ContentLength, response.Cookies(), string(body)), err
}

func parallel(context.Context) (any, error) {
	answers := make(chan string)
	for number := range 10 {
		go func() { answers <- fmt.Sprint(text(http.Get(fmt.Sprint(peer, "/meet/", number/2)))) }()
	}
	var all []string
	for range 10 {
		all = append(all, <-answers)
	}
	return all, nil
}

func timeouts(ctx context.Context) (any, error) {
	_, whole := (&http.Client{Timeout: 20 * time.Millisecond}).Get(peer + "/never")
	_, head := (&http.Client{Transport: &http.Transport{ResponseHeaderTimeout: 20 * time.Millisecond}}).Get(peer + "/never")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request, _ := http.NewRequestWithContext(ctx, "GET", peer+"/endless", nil)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	lines := bufio.NewReader(response.Body)
	first, _ := lines.ReadString('\n')
	time.AfterFunc(time.Millisecond, cancel)
	_, err = lines.ReadString('\n')
	return fmt.Sprint(os.IsTimeout(whole), head, first, err), nil
}

func transports(context.Context) (any, error) {
	guard := func(_, _ string, _ syscall.RawConn) error { return errors.New("guarded") }
	elsewhere := func(context.Context, string, string) (net.Conn, error) { return net.Dial("tcp", os.Getenv("PEER")) }
	get := func(dial func(context.Context, string, string) (net.Conn, error), url string) string {
		transport := &http.Transport{DialContext: dial}
		defer transport.CloseIdleConnections()
		return fmt.Sprint(text((&http.Client{Transport: transport}).Get(url + "/echo")))
	}
	return []string{
		get((&net.Dialer{Timeout: time.Minute}).DialContext, peer),
		get((&net.Dialer{Control: guard}).DialContext, peer),
		get(elsewhere, "http://"+os.Getenv("CLOSED")),
	}, nil
}

// guards refuse a peer after they have connected, or in the older field Dial.
func guards(context.Context) (any, error) {
	afterwards := func(ctx context.Context, network, address string) (net.Conn, error) {
		connection, err := new(net.Dialer).DialContext(ctx, network, address)
		if err == nil && connection.RemoteAddr().(*net.TCPAddr).IP.IsLoopback() {
			connection.Close()
			return nil, errors.New("guarded")
		}
		return connection, err
	}
	older := func(string, string) (net.Conn, error) { return nil, errors.New("guarded") }
	_, first := (&http.Client{Transport: &http.Transport{DialContext: afterwards}}).Get(peer + "/echo")
	_, second := (&http.Client{Transport: &http.Transport{Dial: older}}).Get(peer + "/echo")
	return []error{first, second}, nil
}

// unclosed forgets more bodies than a sandbox has connections.
func unclosed(context.Context) (any, error) {
	for range 150 {
		if _, err := http.Get(peer + "/endless"); err != nil {
			return nil, err
		}
	}
	return "done", nil
}

func talk(context.Context) (any, error) {
	body, questions := io.Pipe()
	go io.WriteString(questions, "one\n")
	response, err := http.Post(peer+"/dialog", "text/plain", body)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answers := bufio.NewReader(response.Body)
	first, _ := answers.ReadString('\n')
	io.WriteString(questions, "two\n")
	questions.Close()
	rest, err := io.ReadAll(answers)
	return first + string(rest), err
}

func socket(context.Context) (any, error) {
	connection, err := net.DialTimeout("tcp", os.Getenv("PEER"), time.Minute)
	if err != nil {
		return nil, err
	}
	connection.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
	_, late := connection.Read(make([]byte, 1))
	connection.SetReadDeadline(time.Time{})
	options := errors.Join(connection.(*net.TCPConn).SetKeepAlive(true), connection.(*net.TCPConn).SetNoDelay(true))
	idle := checkIdle(connection)
	io.WriteString(connection, "GET /large HTTP/1.0\r\n\r\n")
	count, err := io.Copy(io.Discard, connection)
	ended := checkIdle(connection)
	connection.Close()
	_, closed := connection.Read(make([]byte, 1))
	return fmt.Sprint(errors.Is(late, os.ErrDeadlineExceeded), options, idle, count, ended, errors.Is(closed, net.ErrClosed), connection.RemoteAddr()), err
}

// checkIdle reads without waiting, as a pool does before it reuses a connection.
func checkIdle(connection net.Conn) (state string) {
	raw, _ := connection.(syscall.Conn).SyscallConn()
	raw.Read(func(fd uintptr) bool {
		count, err := syscall.Read(int(fd), make([]byte, 1))
		state = fmt.Sprint([]any{count, err == nil, err == syscall.EAGAIN})
		return true
	})
	return state
}
