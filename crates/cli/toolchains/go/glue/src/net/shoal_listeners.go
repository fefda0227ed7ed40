package net

import (
	"context"
	"errors"
	"internal/shoal"
	"os"
	"runtime"
	"slices"
	"syscall"
	"time"
)

// How long a program that is still starting gets to open a better listener than it has.
const shoalStartPatience = 2 * time.Second

// How long a request waits for a listener before the log says so.
const shoalSilenceMax = 5 * time.Second

type shoalListener struct {
	fd         *netFD
	port       int
	isLoopback bool
}

var (
	shoalListeners []shoalListener
	// Closed and replaced with each new listener.
	shoalListened  = make(chan struct{})
	shoalIsStarted bool
)

func shoalAddListener(fd *netFD, wanted *TCPAddr) {
	shoalListeners = append(shoalOpenListeners(), shoalListener{fd, fd.laddr.(*TCPAddr).Port, wanted.IP.IsLoopback()})
	close(shoalListened)
	shoalListened = make(chan struct{})
}

func shoalOpenListeners() []shoalListener {
	return slices.DeleteFunc(slices.Clone(shoalListeners), func(listener shoalListener) bool { return listener.fd.isClosed })
}

func shoalIsOwn(address *TCPAddr) bool {
	isLocal := len(address.IP) == 0 || address.IP.IsLoopback() || address.IP.IsUnspecified()
	return isLocal && slices.ContainsFunc(shoalOpenListeners(), func(listener shoalListener) bool { return listener.port == address.Port })
}

// ShoalListensOn says whether a host and port are those of a listener of the program.
func ShoalListensOn(address string) bool {
	host, service, _ := SplitHostPort(address)
	port, _ := parsePort(service)
	ip := ParseIP(host)
	return (ip != nil || host == "" || host == "localhost") && shoalIsOwn(&TCPAddr{IP: ip, Port: port})
}

// ShoalConnect waits until the program listens, and opens a connection for the request of this goroutine.
func ShoalConnect() (Conn, error) {
	listener, err := shoalAwaitListener()
	if err != nil {
		return nil, err
	}
	fd, err := native_socket(context.Background(), "tcp", listener.family, syscall.SOCK_STREAM, 0, false, nil, listener.laddr.(*TCPAddr), nil)
	if err != nil {
		return nil, err
	}
	fd.cause = *runtime.ShoalCause()
	return &TCPConn{conn{fd}}, nil
}

func shoalAwaitListener() (*netFD, error) {
	var patience, silence <-chan time.Time
	for isPatient := true; ; {
		if !shoalIsStarted {
			shoal.Settle()
		}
		candidates, isCertain := shoalCandidates()
		if len(candidates) > 0 && (isCertain || shoalIsStarted || !isPatient) {
			shoalIsStarted = true
			if len(candidates) > 1 {
				first, second := candidates[0].fd.laddr.String(), candidates[1].fd.laddr.String()
				return nil, errors.New("the program listens on " + first + " and " + second + ": set PORT in `env` to the port that gets requests")
			}
			return candidates[0].fd, nil
		}
		if len(candidates) > 0 && patience == nil {
			patience = time.After(shoalStartPatience)
		}
		if silence == nil {
			silence = time.After(shoalSilenceMax)
		}
		select {
		case <-silence:
			print("a request waits, and the program listens on no port yet: `main` must call ListenAndServe or net.Listen\n")
		case <-shoalListened:
		case <-patience:
			isPatient = false
		}
	}
}

// shoalCandidates prefers the port in PORT, and then listeners that other machines could reach.
func shoalCandidates() (candidates []shoalListener, isCertain bool) {
	open := shoalOpenListeners()
	port, _ := parsePort(os.Getenv("PORT"))
	if at := slices.IndexFunc(open, func(listener shoalListener) bool { return listener.port == port }); at >= 0 {
		return open[at : at+1], true
	}
	public := slices.DeleteFunc(slices.Clone(open), func(listener shoalListener) bool { return listener.isLoopback })
	if len(public) > 0 {
		return public, port == 0 || !shoal.HasUsedNetwork()
	}
	return open, !shoal.HasUsedNetwork()
}
