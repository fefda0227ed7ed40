package net

import (
	"context"
	"errors"
	"internal/shoal"
	"io"
	"os"
	"runtime"
	"sync"
	"syscall"
)

// Go's network for WASI exists only in memory. Listeners stay there, and connections to anything else are the host's.
type shoalSocket struct {
	remote           *shoal.Socket
	reading, writing sync.Mutex
	isClosed         bool
	// The request that arrives on this connection.
	cause uint32
	// Set if the connection leads nowhere.
	probe  *shoalProbe
	direct ShoalDirect
}

var errShoalOnlyTCP = errors.New("a sandbox can only make connections of TCP")

func socket(ctx context.Context, network string, family, kind, protocol int, isIPv6Only bool, local, remote sockaddr,
	control func(context.Context, string, string, syscall.RawConn) error) (*netFD, error) {
	target, isTCP := remote.(*TCPAddr)
	if remote == nil || (isTCP && shoalIsOwn(target)) {
		fd, err := native_socket(ctx, network, family, kind, protocol, isIPv6Only, local, remote, control)
		if _, isListener := local.(*TCPAddr); err == nil && remote == nil && isListener {
			shoalAddListener(fd, local.(*TCPAddr))
		} else if err == nil && remote == nil {
			shoalRefuseListener(network, local)
		}
		return fd, err
	}
	if !isTCP {
		if fd, err := native_socket(ctx, network, family, kind, protocol, isIPv6Only, local, remote, control); err == nil && fd.peer != nil {
			return fd, nil
		} else if err == nil {
			fd.Close()
		}
		syscall.ShoalRefuse("connect to "+network+" "+remote.String(), "use TCP, or run the program behind an `upstream`")
		return nil, errShoalOnlyTCP
	}
	fd := &netFD{family: family, sotype: kind, net: network, isConnected: true}
	fd.pfd.Sysfd = -1
	fd.fakeNetFD = newFakeNetFD(fd)
	if control != nil {
		exact := map[int]string{syscall.AF_INET: "tcp4", syscall.AF_INET6: "tcp6"}[family]
		if err := control(ctx, exact, target.String(), newRawConn(fd)); err != nil {
			return nil, err
		}
	}
	ip := target.IP.To4()
	if len(target.IP) == 0 {
		ip = IP{127, 0, 0, 1}
	} else if ip == nil {
		ip = target.IP
	}
	connection, err := shoal.Connect(ip, target.Port, ctx.Done())
	if err == shoal.ErrStopped {
		return nil, mapErr(ctx.Err())
	} else if err != nil {
		return nil, os.NewSyscallError("connect", err)
	}
	fd.remote, fd.laddr, fd.raddr = connection, &TCPAddr{IP: IPv4zero}, target
	// The finalizer of a cycle never runs.
	fd.fakeNetFD.fd = nil
	runtime.SetFinalizer(fd, (*netFD).Close)
	return fd, nil
}

func (ffd *fakeNetFD) Read(buffer []byte) (int, error) {
	if ffd.direct != nil {
		return ffd.shoalExplain(ffd.direct.Read(buffer))
	}
	if ffd.shoalUseProbe() {
		return 0, syscall.ENOTCONN
	}
	if ffd.remote == nil {
		if ffd.peer != nil && ffd.peer.cause != 0 {
			*runtime.ShoalCause() = ffd.peer.cause
		}
		return ffd.native_Read(buffer)
	}
	ffd.reading.Lock()
	defer ffd.reading.Unlock()
	return ffd.shoalCopy("read", ffd.remote.Read, buffer, ffd.readDeadline.Load())
}

// Read lets the callback use syscall.Read. Connection pools check an idle connection that way, and discard it on any
// error but EAGAIN.
func (c *rawConn) Read(callback func(uintptr) bool) error {
	if !c.ok() || c.fd.fakeNetFD == nil || c.fd.remote == nil {
		return c.native_Read(callback)
	}
	return c.native_Read(func(uintptr) bool { return syscall.ShoalLendDescriptor(c.fd.shoalReadNow, callback) })
}

func (ffd *fakeNetFD) shoalReadNow(buffer []byte) (int, error) {
	ffd.reading.Lock()
	defer ffd.reading.Unlock()
	if ffd.isClosed {
		return -1, syscall.EBADF
	}
	return ffd.remote.ReadNow(buffer)
}

func (ffd *fakeNetFD) Write(bytes []byte) (int, error) {
	if ffd.direct != nil {
		return ffd.shoalExplain(ffd.direct.Write(bytes))
	}
	if ffd.shoalUseProbe() {
		return 0, syscall.ENOTCONN
	}
	if ffd.remote == nil {
		return ffd.native_Write(bytes)
	}
	ffd.writing.Lock()
	defer ffd.writing.Unlock()
	return ffd.shoalCopy("write", ffd.remote.Write, bytes, ffd.writeDeadline.Load())
}

func (ffd *fakeNetFD) shoalCopy(name string, move func([]byte, <-chan struct{}) (int, error), bytes []byte, deadline *deadlineTimer) (int, error) {
	hasExpired := func() bool {
		select {
		case <-deadline.expired:
			return true
		default:
			return false
		}
	}
	count, err := 0, shoal.ErrStopped
	if !ffd.isClosed && !hasExpired() {
		count, err = move(bytes, deadline.expired)
	}
	switch {
	case err == nil || err == io.EOF:
		return count, err
	case ffd.isClosed:
		return count, ErrClosed
	case err != shoal.ErrStopped:
		return count, os.NewSyscallError(name, err)
	case hasExpired():
		return count, os.ErrDeadlineExceeded
	case name == "read":
		return count, io.EOF
	default:
		return count, os.NewSyscallError(name, syscall.EPIPE)
	}
}

func (ffd *fakeNetFD) Close() error {
	wasClosed := ffd.isClosed
	ffd.isClosed = true
	if ffd.direct != nil {
		ffd.direct.Disconnect()
		fakePorts.CompareAndDelete(ffd.assignedPort, ffd.fd)
		return nil
	}
	if ffd.remote == nil {
		return ffd.native_Close()
	}
	if wasClosed {
		return ErrClosed
	}
	ffd.remote.CloseRead()
	ffd.remote.CloseWrite()
	return ffd.SetDeadline(noDeadline)
}

func (ffd *fakeNetFD) closeRead() error {
	if ffd.direct != nil {
		ffd.direct.CloseRead()
		return nil
	}
	if ffd.shoalUseProbe() {
		return syscall.ENOTCONN
	}
	if ffd.remote == nil {
		return ffd.native_closeRead()
	}
	ffd.remote.CloseRead()
	return nil
}

func (ffd *fakeNetFD) closeWrite() error {
	if ffd.direct != nil {
		ffd.direct.Disconnect()
		return nil
	}
	if ffd.remote == nil {
		return ffd.native_closeWrite()
	}
	ffd.remote.CloseWrite()
	return nil
}
