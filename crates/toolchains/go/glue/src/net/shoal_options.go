package net

import "time"

// The host tunes its connections itself. Drivers give up when these options fail.

func setKeepAlive(*netFD, bool) error { return nil }

func setNoDelay(*netFD, bool) error { return nil }

func setKeepAliveIdle(*netFD, time.Duration) error { return nil }

func setKeepAliveInterval(*netFD, time.Duration) error { return nil }

func setKeepAliveCount(*netFD, int) error { return nil }

func (ffd *fakeNetFD) setReadBuffer(bytes int) error {
	if ffd.remote != nil || ffd.probe != nil || ffd.direct != nil {
		return nil
	}
	return ffd.native_setReadBuffer(bytes)
}

func (ffd *fakeNetFD) setLinger(seconds int) error {
	if ffd.remote != nil || ffd.probe != nil || ffd.direct != nil {
		return nil
	}
	return ffd.native_setLinger(seconds)
}
