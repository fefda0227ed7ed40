package http

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"internal/shoal"
	"io"
	"net"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"
	"weak"
)

// shoalRoundTrip sends a request through the host. It returns ErrSkipAltProtocol for one that needs a connection of its own.
func (t *Transport) shoalRoundTrip(request *Request) (*Response, error) {
	if request.Context().Value(shoalOwnHost{}) == request {
		return nil, ErrSkipAltProtocol
	} else if shoalHasOwnHost(request) {
		return t.shoalSendWithHost(request)
	}
	err := t.shoalChoose(request)
	if err == nil {
		err = context.Cause(request.Context())
	}
	if err == ErrSkipAltProtocol {
		return nil, err
	}
	var call *shoal.Call
	head, wantsGzip := t.shoalHead(request)
	if err == nil {
		shoalCollectBodies()
		call, err = shoal.NewCall(head, request.outgoingLength() != 0)
	}
	if err != nil {
		request.closeBody()
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(request.Context())
	if request.Cancel != nil {
		go awaitLegacyCancel(ctx, cancel, request)
	}
	answered := make(chan struct{})
	go t.shoalUpload(request, call.Body, answered, cancel)
	received, err := call.Send(ctx.Done())
	close(answered)
	if err != nil {
		err = cmp.Or(context.Cause(ctx), shoalDialError(err, request))
		cancel(err)
		call.Body.Abort()
		call.Body.Release()
		return nil, err
	}
	response := shoalResponse(request, received, shoalOpenBody(ctx, cancel, call, received.Body))
	if wantsGzip && response.Body != NoBody && strings.EqualFold(response.Header.Get("Content-Encoding"), "gzip") {
		response.Body = &gzipReader{body: &bodyEOFSignal{body: response.Body}}
		response.Header.Del("Content-Encoding")
		response.Header.Del("Content-Length")
		response.ContentLength, response.Uncompressed = -1, true
	}
	return response, nil
}

// shoalChoose returns nil if the host can do all that the Transport asks for.
func (t *Transport) shoalChoose(request *Request) error {
	address := canonicalAddr(request.URL)
	if t.shoalDialsItself || request.Header.has("Upgrade") || net.ShoalListensOn(address) {
		return ErrSkipAltProtocol
	}
	if request.URL.Scheme == "https" && t.shoalHasOwnTLS() {
		return ErrSkipAltProtocol
	}
	if request.URL.Scheme == "http" && t.Protocols != nil && t.Protocols.UnencryptedHTTP2() && !t.Protocols.HTTP1() {
		return ErrSkipAltProtocol
	}
	if t.Proxy != nil {
		if proxy, err := t.Proxy(request); err != nil || proxy != nil {
			return ErrSkipAltProtocol
		}
	}
	if t.DialContext == nil && t.Dial == nil {
		return nil
	}
	// Dial has no context that could carry a probe.
	if t.DialContext != nil {
		if isPlain, err := net.ShoalIsPlainDial(request.Context(), t.DialContext, address); isPlain || err != nil {
			return err
		}
	}
	t.shoalDialsItself = true
	return ErrSkipAltProtocol
}

// shoalHasOwnHost says whether Host differs from that of the URL, which is the only one that the host sends.
func shoalHasOwnHost(request *Request) bool {
	named := canonicalAddr(&url.URL{Scheme: request.URL.Scheme, Host: request.Host})
	return request.Host != "" && !strings.EqualFold(named, canonicalAddr(request.URL))
}

// The key of a context whose value is the request that shoalSendWithHost has begun.
type shoalOwnHost struct{}

// shoalSendWithHost sends on a connection of the Transport, and explains why that needs another rule.
func (t *Transport) shoalSendWithHost(request *Request) (*Response, error) {
	marked := new(Request)
	*marked = *request.WithContext(context.WithValue(request.Context(), shoalOwnHost{}, marked))
	response, err := t.roundTrip(marked)
	if errors.Is(err, syscall.EACCES) {
		const remedy = "or send the Host of the URL, as a ReverseProxy does with Rewrite and SetURL"
		return nil, fmt.Errorf("%w: add one for a request with the Host %q, %s", err, request.Host, remedy)
	} else if err == nil {
		response.Request = request
	}
	return response, err
}

func (t *Transport) shoalHasOwnTLS() bool {
	config := t.TLSClientConfig
	if config == nil {
		return t.hasCustomTLSDialer()
	}
	hasIdentity := len(config.Certificates) > 0 || config.GetClientCertificate != nil
	hasTrust := config.RootCAs != nil || config.InsecureSkipVerify || config.ServerName != ""
	hasChecks := config.VerifyPeerCertificate != nil || config.VerifyConnection != nil || config.MinVersion > tls.VersionTLS12
	return t.hasCustomTLSDialer() || hasIdentity || hasTrust || hasChecks
}

// shoalHead adds the headers that a Transport adds.
func (t *Transport) shoalHead(request *Request) (head shoal.Request, wantsGzip bool) {
	method, header := cmp.Or(request.Method, "GET"), request.Header.Clone()
	if !header.has("User-Agent") {
		header.Set("User-Agent", defaultUserAgent)
	} else if header.Get("User-Agent") == "" {
		header.Del("User-Agent")
	}
	wantsGzip = !t.DisableCompression && header.Get("Accept-Encoding") == "" && header.Get("Range") == "" && method != "HEAD"
	if wantsGzip {
		header.Set("Accept-Encoding", "gzip")
	}
	header.Del("Content-Length")
	if length := request.outgoingLength(); length > 0 || (length == 0 && (method == "POST" || method == "PUT" || method == "PATCH")) {
		header.Set("Content-Length", strconv.FormatInt(length, 10))
	}
	for name := range request.Trailer {
		header.Add("Trailer", name)
	}
	authority := idnaASCIIFromURL(request.URL)
	if strings.Contains(authority, ":") {
		authority = "[" + authority + "]"
	}
	if port := request.URL.Port(); port != "" {
		authority += ":" + port
	}
	head = shoal.Request{Method: method, Authority: authority, Target: request.URL.RequestURI(), Headers: shoalFields(header, nil)}
	head.IsSecure = request.URL.Scheme == "https"
	return head, wantsGzip
}

// shoalUpload writes the body, and then watches over ResponseHeaderTimeout.
func (t *Transport) shoalUpload(request *Request, body *shoal.Outgoing, answered <-chan struct{}, cancel context.CancelCauseFunc) {
	var err error
	if length := request.outgoingLength(); length != 0 {
		source := &shoalSource{reader: request.Body}
		var written int64
		written, err = shoalCopy(body, source)
		if err == nil && length > 0 && written != length {
			source.failure = fmt.Errorf("http: ContentLength=%d with Body length %d", length, written)
		}
		// A peer that stops reading may still answer.
		if source.failure != nil {
			err = source.failure
			cancel(err)
		}
	}
	request.closeBody()
	if err != nil {
		body.Abort()
		return
	}
	body.Finish(shoalFields(request.Trailer, nil))
	if t.ResponseHeaderTimeout > 0 {
		select {
		case <-answered:
		case <-time.After(t.ResponseHeaderTimeout):
			cancel(errTimeout)
		}
	}
}

// A shoalSource tells the errors of a body from those of its peer.
type shoalSource struct {
	reader  io.Reader
	failure error
}

func (s *shoalSource) Read(buffer []byte) (int, error) {
	count, err := s.reader.Read(buffer)
	if err != io.EOF {
		s.failure = err
	}
	return count, err
}

// shoalDialError gives an error the types that programs look for.
func shoalDialError(err error, request *Request) error {
	if errors.Is(err, shoal.ErrNoSuchHost) {
		err = &net.DNSError{Err: err.Error(), Name: request.URL.Hostname(), IsNotFound: true}
	} else if errors.Is(err, io.ErrUnexpectedEOF) || errors.Unwrap(err) == nil {
		return err
	}
	return &net.OpError{Op: "dial", Net: "tcp", Err: err}
}

func shoalResponse(request *Request, received *shoal.Response, body *shoalBody) *Response {
	response := &Response{Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: Header{}, ContentLength: -1, Request: request}
	response.StatusCode, response.Status = received.Status, strconv.Itoa(received.Status)+" "+StatusText(received.Status)
	// The host does not tell the version. It sends gRPC over HTTP/2, which clients check before they stream in both directions.
	if kind, _, _ := strings.Cut(request.Header.Get("Content-Type"), "+"); kind == "application/grpc" {
		response.Proto, response.ProtoMajor, response.ProtoMinor = "HTTP/2.0", 2, 0
	}
	for _, field := range received.Headers {
		response.Header.Add(field.Name, field.Value)
	}
	if length, err := strconv.ParseInt(response.Header.Get("Content-Length"), 10, 64); err == nil {
		response.ContentLength = length
	}
	if request.Method != "HEAD" && !bodyAllowedForStatus(received.Status) {
		response.ContentLength = 0
	}
	if request.Method == "HEAD" || response.ContentLength == 0 {
		body.Close()
		response.Body = NoBody
		return response
	}
	response.Trailer, _ = shoalAnnouncedTrailers(response.Header)
	response.Body, body.trailer, body.response = body, response.Trailer, weak.Make(response)
	return response
}
