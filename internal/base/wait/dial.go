package wait

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// dialStagger is how long an address has to accept a connection before the next one is also tried.
const dialStagger = 250 * time.Millisecond

// Dial calls DialWith with a zero net.Dialer.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DialWith(ctx, new(net.Dialer), network, address)
}

// DialWith is like d.DialContext, but its attempts at the addresses of a host name overlap. A
// net.Dialer tries the addresses of a family in turn, so the record of a host that is down can use
// up the caller's whole timeout. d.Timeout applies to each address, and only ctx limits the lookup.
func DialWith(ctx context.Context, d *net.Dialer, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || network != "tcp" || !isName(host) {
		return d.DialContext(ctx, network, address)
	}
	found, err := d.Resolver.LookupIPAddr(ctx, host)
	if err == nil && len(found) == 0 {
		err = &net.AddrError{Err: "no suitable address found", Addr: host}
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return firstConn(ctx, len(found), func(ctx context.Context, i int) (net.Conn, error) {
		return d.DialContext(ctx, network, net.JoinHostPort(found[i].String(), port))
	})
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != ""
}

// firstConn makes up to n staggered attempts, returns the first connection and closes any others.
// If all attempts fail, it returns the error of attempt 0, as a net.Dialer does.
func firstConn(ctx context.Context, n int, dial func(ctx context.Context, i int) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first net.Conn
	conns, errs, done := make([]net.Conn, n), make([]error, n), make(chan int)
	for started, ended := 0, 0; ended < started || first == nil && started < n; {
		var next <-chan time.Time
		if i := started; first == nil && i < n {
			go func() {
				conns[i], errs[i] = dial(ctx, i)
				done <- i
			}()
			started, next = i+1, time.After(dialStagger)
		}
		select {
		case <-next:
		case i := <-done:
			switch ended++; {
			case errs[i] != nil:
			case first == nil:
				first = conns[i]
				cancel()
			default:
				_ = conns[i].Close() // nothing was sent
			}
		}
	}
	if first == nil {
		return nil, errs[0]
	}
	return first, nil
}
