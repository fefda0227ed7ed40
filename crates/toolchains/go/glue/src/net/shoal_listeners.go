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

// How long a request waits for a listener before the log says so.
const shoalSilenceMax = 2 * time.Second

// A ShoalListener is a TCP listener of the program.
type ShoalListener struct {
	fd         *netFD
	port       int
	isLoopback bool
}

var (
	shoalListeners []ShoalListener
	// Closed and replaced with each new listener.
	shoalListened  = make(chan struct{})
	shoalIsStarted bool
	// Whether the log names all listeners that get no requests.
	shoalAreExplained bool
)

func shoalAddListener(fd *netFD, wanted *TCPAddr) {
	shoalListeners = append(shoalOpenListeners(), ShoalListener{fd, fd.laddr.(*TCPAddr).Port, wanted.IP.IsLoopback()})
	close(shoalListened)
	shoalListened, shoalAreExplained = make(chan struct{}), false
	if shoal.IsJob() && !wanted.IP.IsLoopback() {
		syscall.ShoalRefuse("accept connections on "+fd.laddr.String(), "a Job gets no requests; run a server as a component of an App")
	}
}

// shoalRefuseListener logs a listener for UDP or a Unix socket, which only the program itself can reach.
func shoalRefuseListener(network string, address sockaddr) {
	name := network
	if address != nil {
		name += " " + address.String()
	}
	syscall.ShoalRefuse("be reached on "+name, "listen for HTTP on a TCP port, or run the program behind an `upstream`")
}

// shoalExplainOthers logs the listeners that other machines could reach natively, such as one for gRPC or metrics.
func shoalExplainOthers(chosen ShoalListener) {
	shoalAreExplained = true
	for _, other := range shoalOpenListeners() {
		if other.port != chosen.port && !other.isLoopback {
			const remedy = "only the port in PORT gets requests; serve everything there, or run the program behind an `upstream`"
			syscall.ShoalRefuse("accept connections on "+other.name(), remedy)
		}
	}
}

func shoalOpenListeners() []ShoalListener {
	return slices.DeleteFunc(slices.Clone(shoalListeners), func(listener ShoalListener) bool { return listener.fd.isClosed })
}

func shoalIsOwn(address *TCPAddr) bool {
	isLocal := len(address.IP) == 0 || address.IP.IsLoopback() || address.IP.IsUnspecified()
	return isLocal && slices.ContainsFunc(shoalOpenListeners(), func(listener ShoalListener) bool { return listener.port == address.Port })
}

// ShoalListensOn says whether a host and port are those of a listener of the program.
func ShoalListensOn(address string) bool {
	host, service, _ := SplitHostPort(address)
	port, _ := parsePort(service)
	ip := ParseIP(host)
	return (ip != nil || host == "" || host == "localhost") && shoalIsOwn(&TCPAddr{IP: ip, Port: port})
}

// The key of a context whose value is the address of a client.
type shoalClient struct{}

// name omits the host of a public listener, because the network in memory gives every listener a loopback address.
func (l ShoalListener) name() string {
	address := l.fd.laddr.String()
	if l.isLoopback {
		return address
	}
	_, port, _ := SplitHostPort(address)
	return "port " + port
}

// Addr returns the same pointer as the Addr of the program's listener.
func (l ShoalListener) Addr() Addr { return l.fd.laddr }

// Connect opens a connection for the request of this goroutine. The server sees `client` at the other end, with a
// port that none of its other connections has.
func (l ShoalListener) Connect(client *TCPAddr) (*TCPConn, error) {
	ctx := context.WithValue(context.Background(), shoalClient{}, client)
	fd, err := native_socket(ctx, "tcp", l.fd.family, syscall.SOCK_STREAM, 0, false, nil, l.fd.laddr.(*TCPAddr), nil)
	if err != nil {
		return nil, err
	}
	return &TCPConn{conn{fd}}, nil
}

// shoalArrive returns the address that the server sees. It runs before the server can accept the connection.
func (fd *netFD) shoalArrive(ctx context.Context) Addr {
	client, isRequest := ctx.Value(shoalClient{}).(*TCPAddr)
	if !isRequest {
		return fd.laddr
	}
	fd.cause, client.Port = *runtime.ShoalCause(), fd.laddr.(*TCPAddr).Port
	return client
}

// ShoalAwaitListener waits until the program listens for requests.
func ShoalAwaitListener() (ShoalListener, error) {
	var silence <-chan time.Time
	for {
		if !shoalIsStarted {
			shoal.Settle()
		}
		listened := shoalListened
		switch candidates := shoalCandidates(); len(candidates) {
		case 0:
		case 1:
			shoalIsStarted = true
			syscall.ShoalEndStartup()
			if !shoalAreExplained {
				shoalExplainOthers(candidates[0])
			}
			return candidates[0], nil
		default:
			ports := candidates[0].name() + " and " + candidates[1].name()
			reason := "the program listens on " + ports + ": set PORT in `env` to the port that gets requests"
			if !shoalIsStarted {
				shoal.Fail(reason)
			}
			return ShoalListener{}, errors.New(reason)
		}
		if silence == nil {
			silence = time.After(shoalSilenceMax)
		}
		select {
		case <-silence:
			syscall.ShoalPrintNote("a request waits, " + shoalExplainSilence() + "\n")
		case <-listened:
			// The last explanation is out of date.
			silence = nil
		}
	}
}

// shoalCandidates returns the listener on the port in PORT, or without that setting those that other machines could
// reach. No other may stand in while the program starts or stops: it may be one for administrators.
func shoalCandidates() []ShoalListener {
	open := shoalOpenListeners()
	port := shoalWantedPort()
	if port == 0 {
		return slices.DeleteFunc(open, func(listener ShoalListener) bool { return listener.isLoopback })
	}
	open = slices.DeleteFunc(open, func(listener ShoalListener) bool { return listener.port != port })
	return open[:min(len(open), 1)]
}

// shoalWantedPort reads PORT, which programs also write as `:3000`.
func shoalWantedPort() int {
	setting := os.Getenv("PORT")
	if _, service, err := SplitHostPort(setting); err == nil {
		setting = service
	}
	port, _ := parsePort(setting)
	return port
}

func shoalExplainSilence() string {
	open := shoalOpenListeners()
	if len(open) == 0 {
		return "and the program listens on no port yet: `main` must call ListenAndServe or net.Listen"
	}
	address := open[0].name()
	if shoalWantedPort() != 0 {
		return "since PORT is " + os.Getenv("PORT") + " and the program listens on " + address
	}
	return "since the program listens only on " + address + ", which is private: if that is for requests, set PORT in `env` to its port"
}
