//go:build !go1.27

package http

import "bufio"

func (c *conn) shoalReadRequest() (*Request, error) {
	if c.shoal == nil {
		return readRequest(c.bufr)
	}
	return c.shoalReadDirect(func(request *Request, body *bufio.Reader) error { return readTransfer(request, body) })
}

func shoalAnnouncedTrailers(header Header) (Header, error) { return fixTrailer(header, true) }
