package net

import (
	"syscall"
	"time"
)

// A ShoalDirect implements a connection that carries one request of the host and has no peer in memory.
type ShoalDirect interface {
	Read([]byte) (int, error)
	Write([]byte) (int, error)
	SetReadDeadline(time.Time)
	SetWriteDeadline(time.Time)
	CloseRead()
	Disconnect()
}

// Wrap returns what Accept would return after Connect. Programs rely on its type.
func (l ShoalListener) Wrap(direct ShoalDirect, client *TCPAddr) (*TCPConn, error) {
	fd := &netFD{family: l.fd.family, sotype: syscall.SOCK_STREAM, net: l.fd.net, isConnected: true}
	fd.fakeNetFD = &fakeNetFD{fd: fd}
	if err := fd.assignFakeAddr(nil); err != nil {
		return nil, err
	}
	client.Port = fd.assignedPort
	fd.pfd.Sysfd, fd.direct, fd.laddr, fd.raddr = -1, direct, l.fd.laddr, client
	return &TCPConn{conn{fd}}, nil
}

// shoalExplain reports an operation that has failed because of Close as Go does.
func (ffd *fakeNetFD) shoalExplain(count int, err error) (int, error) {
	if err != nil && ffd.isClosed {
		err = ErrClosed
	}
	return count, err
}

func (ffd *fakeNetFD) SetReadDeadline(at time.Time) error {
	if ffd.direct == nil {
		return ffd.native_SetReadDeadline(at)
	}
	ffd.direct.SetReadDeadline(at)
	return nil
}

func (ffd *fakeNetFD) SetWriteDeadline(at time.Time) error {
	if ffd.direct == nil {
		return ffd.native_SetWriteDeadline(at)
	}
	ffd.direct.SetWriteDeadline(at)
	return nil
}
