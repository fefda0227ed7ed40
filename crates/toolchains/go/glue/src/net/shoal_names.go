package net

import (
	"context"
	"internal/shoal"
	"internal/stringslite"
)

func (r *Resolver) lookupIP(ctx context.Context, network, host string) ([]IPAddr, error) {
	if r != nil && r.Dial != nil {
		return r.native_lookupIP(ctx, network, host)
	}
	// A program needs no rule to listen there.
	if host == "localhost" && ctx.Value(shoalDialing{}) == nil {
		return []IPAddr{{IP: IPv4(127, 0, 0, 1)}}, nil
	}
	found, err := shoal.Resolve(host, ctx.Done())
	switch {
	case err == shoal.ErrStopped:
		return nil, newDNSError(mapErr(ctx.Err()), host, "")
	case err == shoal.ErrNoSuchHost:
		return nil, newDNSError(errNoSuchHost, host, "")
	case err != nil:
		return nil, &DNSError{UnwrapErr: err, Err: err.Error(), Name: host}
	}
	var addresses []IPAddr
	for _, ip := range found {
		if version := ipVersion(network); version == 0 || (version == '4') == (len(ip) == IPv4len) {
			addresses = append(addresses, IPAddr{IP: IP(ip).To16()})
		}
	}
	if len(addresses) == 0 {
		return nil, newDNSError(errNoSuchHost, host, "")
	}
	return addresses, nil
}

func (r *Resolver) lookupHost(ctx context.Context, host string) ([]string, error) {
	addresses, err := r.lookupIP(ctx, "ip", host)
	var texts []string
	for _, address := range addresses {
		texts = append(texts, address.String())
	}
	return texts, err
}

// The node resolves only addresses. grpc-go asks every name for optional records too, and needs no warning about them.
func (r *Resolver) lookupSRV(ctx context.Context, service, proto, name string) (string, []*SRV, error) {
	if service == "grpclb" && (r == nil || r.Dial == nil) {
		return "", nil, newDNSError(errNoSuchHost, name, "")
	}
	return r.native_lookupSRV(ctx, service, proto, name)
}

func (r *Resolver) lookupTXT(ctx context.Context, name string) ([]string, error) {
	if stringslite.HasPrefix(name, "_grpc_config.") && (r == nil || r.Dial == nil) {
		return nil, newDNSError(errNoSuchHost, name, "")
	}
	return r.native_lookupTXT(ctx, name)
}

// Marks the context of a connection that leaves the program.
type shoalDialing struct{}

func (d *Dialer) DialContext(ctx context.Context, network, address string) (Conn, error) {
	if ctx == nil {
		panic("nil context")
	}
	isPlain := d.Control == nil && d.ControlContext == nil && (d.Resolver == nil || d.Resolver.Dial == nil)
	probe, _ := ctx.Value(shoalProbing{}).(*shoalProbe)
	if isPlain && len(network) >= 3 && network[:3] == "tcp" && probe != nil && probe.address == address {
		return probe.connect(), nil
	}
	if !ShoalListensOn(address) {
		ctx = context.WithValue(ctx, shoalDialing{}, true)
	}
	return d.native_DialContext(ctx, network, address)
}
