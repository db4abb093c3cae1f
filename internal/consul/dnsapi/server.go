package dnsapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory provides access to the catalog. It is implemented by package core and by
// agentapi.Client.
type Directory interface {
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
}

// Server limits.
const (
	maxUDP       = 4 << 10 // size of a UDP query, in bytes
	maxAnswer    = 8 << 10 // size of a UDP response to a remote host; the largest that HAProxy's manual recommends
	maxLocal     = 65507   // size of a UDP response over loopback, where senders cannot be spoofed; the UDP maximum
	maxQueries   = 1 << 10 // concurrent queries
	maxConns     = 256     // open TCP connections
	maxPerConn   = 1 << 10 // queries per TCP connection
	queryTime    = 4 * time.Second
	readTime     = 2 * time.Second
	idleTime     = 10 * time.Second
	recursorTime = 2 * time.Second
	defaultUDP   = 3
)

// Options configure a Server. Directory, Domain, Datacenter, Intn and Now are required.
type Options struct {
	Directory  Directory
	Who        policy.Principal // the principal for directory queries
	Domain     string           // the domain to serve, such as "consul"
	AltDomain  string           // an optional second domain
	Datacenter string

	NodeTTL    time.Duration            // TTL for node lookups
	ServiceTTL map[string]time.Duration // TTL for service lookups, keyed by name, by a prefix ending in *, or by * alone
	// OnlyPassing omits instances with a check in the warning state. Instances with a critical
	// check are always omitted.
	OnlyPassing bool
	UDPAnswers  int           // maximum records in a UDP response to a client without EDNS; defaults to 3
	MaxStale    time.Duration // maximum staleness of a result; 0 always queries the leader
	// Truncate also sets TC when UDPAnswers shortens a response or when address records do not fit.
	Truncate bool
	// AddressLimit is the maximum number of service addresses in a response. Zero means no limit.
	AddressLimit int
	// WithoutTexts omits node metadata unless the query asks for TXT records.
	WithoutTexts bool
	SOA          SOA

	Recursors    []string      // upstream servers for other domains, as host or host:port; if empty, such queries are refused
	RecursorTime time.Duration // timeout per recursor; defaults to 2s

	// Answered, if not nil, is called after each query for a served domain and after each reverse
	// lookup. reverse distinguishes the two.
	Answered func(reverse bool, began time.Time)

	Intn func(n int) int // returns a random number in [0, n); must be safe for concurrent use
	Now  func() time.Time
	Log  *slog.Logger
}

// SOA holds the timer values of the SOA record, in seconds. MinTTL is how long resolvers cache
// negative responses.
type SOA struct{ Refresh, Retry, Expire, MinTTL int }

// DefaultSOA returns Consul's default values, which disable negative caching.
func DefaultSOA() SOA { return SOA{Refresh: 3600, Retry: 600, Expire: 86400} }

// AnyAge is Consul's default for MaxStale: ten years.
const AnyAge = 10 * 365 * 24 * time.Hour

// Server answers DNS queries.
type Server struct {
	o       Options
	domains []string
	slots   chan struct{} // semaphore for running queries
}

// ErrOptions is returned by New for invalid options.
var ErrOptions = fault.New(fault.Invalid, "invalid DNS configuration")

// New returns a server. Call Serve to run it.
func New(o Options) (*Server, error) {
	s := &Server{o: o, slots: make(chan struct{}, maxQueries)}
	if o.Directory == nil || o.Intn == nil || o.Now == nil {
		return nil, fmt.Errorf("dnsapi: Directory, Intn and Now are required: %w", ErrOptions)
	}
	for _, d := range []string{o.Domain, o.AltDomain} {
		if d == "" && len(s.domains) > 0 {
			continue
		}
		if !isHostName(d) || d == "." {
			return nil, ErrOptions.WithHint("domain and alt_domain must be domain names such as consul, consisting of letters, digits and hyphens")
		}
		s.domains = append(s.domains, dns.Fqdn(d))
	}
	if o.Datacenter == "" {
		return nil, ErrOptions.WithHint("datacenter must not be empty")
	}
	if o.NodeTTL < 0 || o.UDPAnswers < 0 || o.MaxStale < 0 || o.AddressLimit < 0 || o.RecursorTime < 0 {
		return nil, ErrOptions.WithHint("node_ttl, udp_answer_limit, a_record_limit, max_stale and recursor_timeout must not be negative")
	}
	if min(o.SOA.Refresh, o.SOA.Retry, o.SOA.Expire, o.SOA.MinTTL) < 0 {
		return nil, ErrOptions.WithHint("the soa values must not be negative")
	}
	for _, ttl := range o.ServiceTTL {
		if ttl < 0 {
			return nil, ErrOptions.WithHint("service_ttl must not be negative")
		}
	}
	s.o.Recursors = make([]string, 0, len(o.Recursors))
	for _, r := range o.Recursors {
		address, err := recursorAddress(r)
		if err != nil {
			return nil, err
		}
		s.o.Recursors = append(s.o.Recursors, address)
	}
	if s.o.RecursorTime == 0 {
		s.o.RecursorTime = recursorTime
	}
	if s.o.UDPAnswers == 0 {
		s.o.UDPAnswers = defaultUDP
	}
	if s.o.Log == nil {
		s.o.Log = slog.New(slog.DiscardHandler)
	}
	return s, nil
}

// Serve handles queries on both sockets until ctx is done or either socket fails. Serve closes the
// sockets and returns after all queries have been answered. Serve may be called for multiple pairs
// of sockets.
func (s *Server) Serve(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := &dns.Server{
		Listener: &bounded{Listener: tcp, slots: make(chan struct{}, maxConns)}, ReadTimeout: readTime,
		Handler:      dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) { s.handleTCP(ctx, w, m) }),
		WriteTimeout: readTime, MaxTCPQueries: maxPerConn, IdleTimeout: func() time.Duration { return idleTime },
	}
	var errs [2]error
	var started, running sync.WaitGroup
	started.Add(1)
	stream.NotifyStartedFunc = started.Done
	running.Go(func() {
		defer cancel()
		errs[0] = s.serveUDP(ctx, udp)
	})
	running.Go(func() {
		defer cancel()
		errs[1] = stream.ActivateAndServe()
	})
	started.Wait()
	<-ctx.Done()
	_ = stream.Shutdown() // fails only if the server is no longer running
	running.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("dns: %w", err)
		}
	}
	return nil
}

// handleTCP answers one query on a TCP connection.
func (s *Server) handleTCP(ctx context.Context, w dns.ResponseWriter, m *dns.Msg) {
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		_ = w.Close() // signals to the client that no response will come
		return
	}
	limited := s.limit(ctx)
	defer limited.release()
	if err := w.WriteMsg(s.reply(limited, m, "tcp", maxAnswer)); err != nil {
		s.o.Log.Debug("failed to send DNS response", "network", "tcp", "error", err)
	}
}

// reply builds the response to a query. A UDP response is at most maxSize bytes.
func (s *Server) reply(ctx context.Context, m *dns.Msg, network string, maxSize int) *dns.Msg {
	r := new(dns.Msg).SetReply(m)
	r.Compress = true
	r.RecursionAvailable = len(s.o.Recursors) > 0
	opt := m.IsEdns0()
	switch {
	case opt != nil && opt.Version() != 0:
		r.SetEdns0(maxUDP, opt.Do())
		r.Rcode = dns.RcodeBadVers
		return r
	case len(m.Question) != 1 || len(m.Extra)-len(slices.DeleteFunc(slices.Clone(m.Extra), isOPT)) > 1:
		r.Rcode = dns.RcodeFormatError
	case m.Opcode != dns.OpcodeQuery:
		r.Rcode = dns.RcodeNotImplemented
	case m.Question[0].Qclass != dns.ClassINET && m.Question[0].Qclass != dns.ClassANY:
		r.Rcode = dns.RcodeRefused
	default:
		s.answer(ctx, m, r, network)
	}
	if opt != nil && r.IsEdns0() == nil {
		r.SetEdns0(maxUDP, opt.Do()) // RFC 3225 requires the DO bit to be copied to the response
		r.IsEdns0().Option = echoSubnet(opt)
	}
	s.fit(r, opt, network, maxSize)
	return r
}

// echoSubnet returns the client subnet option for a response (RFC 7871), or nil if the query has
// none. Its scope is 0, because answers do not depend on the subnet, so a resolver may cache them
// for all of its clients.
func echoSubnet(query *dns.OPT) []dns.EDNS0 {
	for _, option := range query.Option {
		if subnet, ok := option.(*dns.EDNS0_SUBNET); ok {
			echo := *subnet
			echo.SourceScope = 0
			return []dns.EDNS0{&echo}
		}
	}
	return nil
}

// bounded is a listener that limits the number of open connections. It closes new connections above
// the limit.
type bounded struct {
	net.Listener
	slots chan struct{}
}

// Accept returns the next connection within the limit.
func (b *bounded) Accept() (net.Conn, error) {
	for {
		c, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case b.slots <- struct{}{}:
			return &boundedConn{Conn: c, leave: sync.OnceFunc(func() { <-b.slots })}, nil
		default:
			_ = c.Close() // the client may retry
		}
	}
}

type boundedConn struct {
	net.Conn
	leave func()
}

// Close closes the connection and releases its slot.
func (c *boundedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}
