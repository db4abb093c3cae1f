package proxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Options configures a Proxy. All fields except Allow are required.
type Options struct {
	Gate     *authn.Gate // must use authn.ServeStream
	Registry *authn.Registry
	Network  string // network of the service: tcp or unix
	Address  string
	Check    func(policy.Certificate) error // returns nil to accept the certificate
	// Allow authorizes each request. If Allow is set, the service must use HTTP and clients must
	// use HTTP/1.1.
	Allow func(user, method, uri string) bool
	Now   func() time.Time
	Log   *slog.Logger
}

// Proxy forwards mutual TLS connections to a service.
type Proxy struct {
	o   Options
	web chan net.Conn // connections for the HTTP server
}

// New returns a Proxy. Call Serve to start it.
func New(o Options) *Proxy { return &Proxy{o: o, web: make(chan net.Conn)} }

const (
	dialLimit = 10 * time.Second
	// halfCloseTimeout is how long the client may keep sending after the service has closed its
	// side. No timeout applies in the other direction, because `docker exec -i` closes its input
	// long before the output ends.
	halfCloseTimeout = time.Minute
	checkEvery       = time.Second
)

// Serve forwards connections until ctx is done, and then closes the remaining connections.
func (p *Proxy) Serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var work sync.WaitGroup
	defer work.Wait()
	web := p.newWebServer()
	work.Go(func() { web.Serve(connListener{p.web, ctx, p.o.Gate.Addr()}) })
	work.Go(func() {
		<-ctx.Done()
		p.o.Gate.Close()
		p.o.Registry.CutAll(func(authn.Live) bool { return true })
		web.Close()
	})
	work.Go(func() { p.watch(ctx) })
	work.Go(func() {
		for {
			c, err := p.o.Gate.Stream().Accept()
			if err != nil {
				return
			}
			work.Go(func() { p.forward(ctx, c) })
		}
	})
	return p.o.Gate.Serve()
}

// watch rechecks all open connections once per second. Polling detects conditions that trigger no
// event, such as an unresponsive cluster or an expired certificate.
func (p *Proxy) watch(ctx context.Context) {
	for range wait.Every(ctx, checkEvery) {
		p.Recheck()
	}
}

// Recheck closes the open connections whose certificates are no longer valid.
func (p *Proxy) Recheck() {
	p.o.Registry.CutAll(func(l authn.Live) bool {
		err := p.checkCertificate(l)
		if err != nil {
			p.o.Log.Warn("closing an established connection", "user", l.Subject.CommonName, "remote-addr", l.Remote.String(), "error", err)
		}
		return err != nil
	})
}

var errExpired = fault.New(fault.Denied, "the certificate has expired")

func (p *Proxy) checkCertificate(l authn.Live) error {
	if p.o.Now().After(l.Until) {
		return errExpired
	}
	for _, c := range l.Certificates {
		if err := p.o.Check(c); err != nil {
			return err
		}
	}
	return nil
}

// forward connects a client to the service.
func (p *Proxy) forward(ctx context.Context, client net.Conn) {
	live, ok := authn.Inspect(client)
	if !ok {
		client.Close()
		return
	}
	log := p.o.Log.With("user", live.Subject.CommonName, "remote-addr", live.Remote.String())
	err := p.checkCertificate(live)
	if err == nil && p.o.Allow != nil {
		p.serveAsHTTP(ctx, client)
		return
	}
	var service net.Conn
	if err == nil {
		service, err = (&net.Dialer{Timeout: dialLimit}).DialContext(ctx, p.o.Network, p.o.Address)
		if err != nil {
			err = fault.Advise(err, errService)
		}
	}
	if err != nil {
		log.Warn("rejected a connection", "error", err)
		p.serveAsHTTP(ctx, client)
		return
	}
	log.Info("connected")
	begun := p.o.Now()
	in, out := splice(client, service)
	log.Info("disconnected", "after", p.o.Now().Sub(begun).Round(time.Millisecond), "received", in, "sent", out)
}

// splice copies data in both directions until both are closed. It propagates half-closes, because
// some programs respond only after reading their input to EOF.
func splice(client, service net.Conn) (in, out int64) {
	defer client.Close()
	defer service.Close()
	var other sync.WaitGroup
	other.Go(func() {
		var err error
		if in, err = io.Copy(service, client); err != nil {
			service.Close() // the client disconnected, or the proxy closed the connection
			return
		}
		closeWrite(service)
	})
	out, err := io.Copy(client, service)
	if err != nil {
		client.Close()
	} else {
		closeWrite(client)
		client.SetReadDeadline(time.Now().Add(halfCloseTimeout))
	}
	other.Wait()
	return in, out
}

func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		c.Close()
	}
}
