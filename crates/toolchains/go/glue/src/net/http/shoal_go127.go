//go:build go1.27

package http

// Since Go 1.27, Server.MaxHeaderValueCount limits headers and trailers.

import (
	"bufio"
	"math"
)

func (c *conn) shoalReadRequest(valuesMax int64) (*Request, error) {
	if c.shoal == nil {
		return readRequestLimit(c.bufr, valuesMax)
	}
	if int64(len(c.shoal.request.Headers)) > valuesMax {
		return nil, errTooLarge
	}
	return c.shoalReadDirect(func(request *Request, body *bufio.Reader) error { return readTransfer(request, body, valuesMax) })
}

func shoalAnnouncedTrailers(header Header) (Header, error) {
	return fixTrailer(header, true, math.MaxInt64)
}
