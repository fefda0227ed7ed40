package net

import (
	"context"
	"syscall"
)

// The key of a context whose value is a *shoalProbe.
type shoalProbing struct{}

// A shoalProbe learns what a function for dialing does. A Dialer that would do nothing but connect to its address
// returns a connection to nowhere instead.
type shoalProbe struct {
	address    string
	connection Conn
	// The function has read, written, or asked who the peer is.
	isUsed bool
}

// ShoalIsPlainDial says whether `dial` only connects to the address, so that the host can do it. An error is its refusal.
func ShoalIsPlainDial(ctx context.Context, dial func(context.Context, string, string) (Conn, error), address string) (bool, error) {
	probe := &shoalProbe{address: address}
	connection, err := dial(context.WithValue(ctx, shoalProbing{}, probe), "tcp", address)
	if err != nil && probe.connection == nil {
		return false, err
	}
	isPlain := err == nil && connection != nil && connection == probe.connection && !probe.isUsed
	if err == nil && connection != nil {
		connection.Close()
	}
	return isPlain, nil
}

func (p *shoalProbe) connect() Conn {
	fd := &netFD{family: syscall.AF_INET, sotype: syscall.SOCK_STREAM, net: "tcp", isConnected: true}
	fd.pfd.Sysfd, fd.laddr, fd.raddr = -1, &TCPAddr{IP: IPv4zero}, &TCPAddr{IP: IPv4zero}
	fd.fakeNetFD = newFakeNetFD(fd)
	fd.probe, p.connection = p, &TCPConn{conn{fd}}
	return p.connection
}

// shoalUseProbe says whether this is the connection of a probe, and notes its use.
func (ffd *fakeNetFD) shoalUseProbe() bool {
	if ffd == nil || ffd.probe == nil {
		return false
	}
	ffd.probe.isUsed = true
	return true
}

func (c *conn) RemoteAddr() Addr {
	if c.ok() {
		c.fd.shoalUseProbe()
	}
	return c.native_RemoteAddr()
}
