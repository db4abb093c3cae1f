package proxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Options describe a proxy. All fields are required but Allow.
type Options struct {
	Gate     *authn.Gate // with authn.ServeStream
	Registry *authn.Registry
	Network  string // of the service: tcp or unix
	Address  string
	Check    func(policy.Certificate) error // nil: the certificate is good
	// Allow decides about each request of a user. With it the service has to speak HTTP, and clients HTTP/1.1.
	Allow func(user, method, uri string) bool
	Now   func() time.Time
	Log   *slog.Logger
}

// Proxy passes connections on.
type Proxy struct {
	o   Options
	web chan net.Conn // to the server that reads requests
}

// New returns a proxy. Serve runs it.
func New(o Options) *Proxy { return &Proxy{o: o, web: make(chan net.Conn)} }

const (
	dialLimit = 10 * time.Second
	// afterEnd is how long one direction may go on when the other has ended. `docker exec -i` ends its input long before the output, so that the
	// client's end does not count.
	afterEnd   = time.Minute
	checkEvery = time.Second
)

// Serve passes connections on until ctx ends. Then it cuts those that are left.
func (p *Proxy) Serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var work sync.WaitGroup
	defer work.Wait()
	web := p.newWebServer()
	work.Go(func() { web.Serve(handed{p.web, ctx, p.o.Gate.Addr()}) }) //nolint:errcheck // it ends with ctx
	work.Go(func() {
		<-ctx.Done()
		p.o.Gate.Close() //nolint:errcheck // it is over
		p.o.Registry.CutAll(func(authn.Live) bool { return true })
		web.Close() //nolint:errcheck // likewise
	})
	work.Go(func() { p.watch(ctx) })
	work.Go(func() {
		for {
			c, err := p.o.Gate.Stream().Accept()
			if err != nil {
				return
			}
			work.Go(func() { p.pass(ctx, c) })
		}
	})
	return p.o.Gate.Serve()
}

// watch looks at all live connections once a second, for what ends without an event: an answer of the cluster that does not come, an expiry.
func (p *Proxy) watch(ctx context.Context) {
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.Recheck()
		}
	}
}

// Recheck cuts the live connections whose certificate is not good any more.
func (p *Proxy) Recheck() {
	p.o.Registry.CutAll(func(l authn.Live) bool {
		err := p.good(l)
		if err != nil {
			p.o.Log.Warn("cutting a live connection", "user", l.Subject.CommonName, "remote-addr", l.Remote.String(), "error", err)
		}
		return err != nil
	})
}

var errExpired = fault.New(fault.Denied, "the certificate has expired")

func (p *Proxy) good(l authn.Live) error {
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

// pass connects a client with the service.
func (p *Proxy) pass(ctx context.Context, client net.Conn) {
	live, ok := authn.Inspect(client)
	if !ok {
		client.Close()
		return
	}
	log := p.o.Log.With("user", live.Subject.CommonName, "remote-addr", live.Remote.String())
	err := p.good(live)
	if err == nil && p.o.Allow != nil {
		p.handOver(ctx, client)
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
		log.Warn("refused a connection", "error", err)
		p.handOver(ctx, client)
		return
	}
	log.Info("connected")
	begun := p.o.Now()
	in, out := splice(client, service)
	log.Info("disconnected", "after", p.o.Now().Sub(begun).Round(time.Millisecond), "received", in, "sent", out)
}

// splice copies in both directions until both have ended. The end of one direction is passed on: a program that reads its input to the end
// answers after that.
func splice(client, service net.Conn) (in, out int64) {
	defer client.Close()
	defer service.Close()
	var other sync.WaitGroup
	other.Go(func() {
		var err error
		if in, err = io.Copy(service, client); err != nil {
			service.Close() // the client is gone, or was cut
			return
		}
		closeWrite(service)
	})
	out, err := io.Copy(client, service)
	if err != nil {
		client.Close()
	} else {
		closeWrite(client)
		client.SetReadDeadline(time.Now().Add(afterEnd)) //nolint:errcheck // then the client is gone
	}
	other.Wait()
	return in, out
}

func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		c.Close()
	}
}
