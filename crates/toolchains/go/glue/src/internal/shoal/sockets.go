package shoal

import (
	"errors"
	"io"
	"runtime"
	"syscall"
)

// A Socket is a TCP connection of the host.
type Socket struct {
	handle uint32
	reader reader
	writer writer
	// A future that says why the bytes have ended, and what it has said.
	received uint32
	ending   error
	// A future that is ready when the host has sent everything.
	sent uint32
	// The host counts the connection until both directions have ended.
	directions int
}

// ErrNoSuchHost is the result of looking up a name without addresses.
var ErrNoSuchHost = errors.New("no such host")

var errSocketDenied = &Error{Text: "no `tcp://` rule in `egress.allow` of the component allows it", Cause: syscall.EACCES}

// By the cases of error-code in wasi:sockets/types.
var socketErrors = [...]syscall.Errno{
	syscall.EACCES, syscall.ENOTSUP, syscall.EINVAL, syscall.ENOMEM, syscall.ETIMEDOUT, syscall.ENOTCONN, syscall.EADDRNOTAVAIL,
	syscall.EADDRINUSE, syscall.EHOSTUNREACH, syscall.ECONNREFUSED, syscall.EPIPE, syscall.ECONNRESET, syscall.ECONNABORTED,
	syscall.EMSGSIZE,
}

// Resolve returns addresses of 4 or 16 bytes.
func Resolve(name string, stop <-chan struct{}) ([][]byte, error) {
	const denied, temporary, entryBytes = 0, 3, 18
	found, text := new(result), append([]byte(name), 0)
	hasResult := call(stop, func() uint32 { return resolveAddresses(&text[0], uint32(len(name)), found) })
	runtime.KeepAlive(text)
	switch {
	case !hasResult:
		return nil, ErrStopped
	case found.tag(0) == 0:
	case found.tag(4) == denied:
		return nil, errSocketDenied
	case found.tag(4) == temporary:
		return nil, &Error{Text: "the resolver does not answer", Cause: syscall.ETIMEDOUT}
	default:
		return nil, ErrNoSuchHost
	}
	var addresses [][]byte
	for list := eventBytes(found.word(4), found.word(8)*entryBytes); list != ""; list = list[entryBytes:] {
		if list[0] == 0 {
			addresses = append(addresses, []byte(list[2:6]))
		} else {
			addresses = append(addresses, swapPairs([]byte(list[2:entryBytes])))
		}
	}
	return addresses, nil
}

// swapPairs converts an address of IPv6 between the order of the network and that of the host's 16-bit numbers.
func swapPairs(bytes []byte) []byte {
	for at := 0; at < len(bytes); at += 2 {
		bytes[at], bytes[at+1] = bytes[at+1], bytes[at]
	}
	return bytes
}

// Connect opens a connection to an address of 4 or 16 bytes.
func Connect(ip []byte, port int, stop <-chan struct{}) (*Socket, error) {
	outcome, arguments := new(result), new(result)
	family := uint32(len(ip) / 16)
	if socketCreate(family, outcome); outcome.tag(0) != 0 {
		return nil, socketError(outcome)
	}
	handle := outcome.word(4)
	arguments[0], arguments[1] = uint64(handle)|uint64(family)<<32, uint64(port)
	if family == 0 {
		copy(arguments.bytes()[10:], ip)
	} else {
		copy(arguments.bytes()[16:], ip)
		swapPairs(arguments.bytes()[16:32])
	}
	hasResult := call(stop, func() uint32 { return socketConnect(arguments, outcome) })
	runtime.KeepAlive(arguments)
	if !hasResult || outcome.tag(0) != 0 {
		socketDrop(handle)
		if !hasResult {
			return nil, ErrStopped
		}
		return nil, socketError(outcome)
	}
	socketSetKeepAlive(handle, 1, outcome)
	socketReceive(handle, outcome)
	socket := &Socket{handle: handle, received: outcome.word(4), directions: 2}
	socket.reader.handle = outcome.word(0)
	var outgoing uint32
	outgoing, socket.writer.handle = split(streamNew())
	socket.sent = socketSend(handle, outgoing)
	return socket, nil
}

func (s *Socket) Read(buffer []byte, stop <-chan struct{}) (int, error) {
	count, err := s.reader.read(buffer, stop)
	if err != io.EOF {
		return count, err
	}
	if s.ending == nil {
		outcome := new(result)
		if awaitCopy(s.received, socketOutcomeRead(s.received, outcome), stop, socketOutcomeCancel) != copyCompleted {
			return 0, ErrStopped
		}
		if s.ending = io.EOF; outcome.tag(0) != 0 {
			s.ending = socketError(outcome)
		}
	}
	return 0, s.ending
}

// ReadNow is like syscall.Read on a socket that does not block.
func (s *Socket) ReadNow(buffer []byte) (int, error) {
	stop := make(chan struct{})
	close(stop)
	count, err := s.reader.read(buffer, stop)
	if err == ErrStopped && s.reader.handle != 0 {
		return -1, syscall.EAGAIN
	}
	return count, nil
}

func (s *Socket) Write(bytes []byte, stop <-chan struct{}) (int, error) {
	return s.writer.write(bytes, stop)
}

// CloseRead stops a Read that waits.
func (s *Socket) CloseRead() {
	if s.received != 0 {
		s.reader.close()
		release(&s.received, socketOutcomeCancel, socketOutcomeDrop)
		s.endDirection()
	}
}

// CloseWrite lets the host send what it has taken.
func (s *Socket) CloseWrite() {
	if s.writer.handle == 0 {
		return
	}
	s.writer.close()
	outcome := new(result)
	whenCopied(s.sent, socketOutcomeRead(s.sent, outcome), func(uint32) {
		runtime.KeepAlive(outcome)
		socketOutcomeDrop(s.sent)
		s.endDirection()
	})
}

func (s *Socket) endDirection() {
	if s.directions--; s.directions == 0 {
		socketDrop(s.handle)
	}
}

func socketError(outcome *result) error {
	switch code := int(outcome.tag(4)); {
	case code == 0:
		return errSocketDenied
	case code < len(socketErrors):
		return socketErrors[code]
	default:
		return &Error{Text: "the host reports: " + outcome.optionalText(8), Cause: syscall.EIO}
	}
}
