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

// Directory gives access to the catalog. Core implements it, and so does the client of agentapi.
type Directory interface {
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
}

// The limits of a server.
const (
	maxUDP       = 4 << 10 // bytes of a UDP query
	maxAnswer    = 8 << 10 // bytes of a UDP answer to another host: the largest size that HAProxy's manual recommends
	maxLocal     = 65507   // bytes of a UDP answer to this host, where senders cannot be forged: the maximum of UDP
	maxQueries   = 1 << 10 // concurrent queries
	maxConns     = 256     // open TCP connections
	maxPerConn   = 1 << 10 // queries on one TCP connection
	queryTime    = 4 * time.Second
	readTime     = 2 * time.Second
	idleTime     = 10 * time.Second
	recursorTime = 2 * time.Second
	defaultUDP   = 3
)

// Options configure a Server. Directory, Domain, Datacenter, Intn and Now are required.
type Options struct {
	Directory  Directory
	Who        policy.Principal // the principal for queries of the directory
	Domain     string           // domain of our names, such as "consul"
	AltDomain  string           // a second one; empty: none
	Datacenter string

	NodeTTL    time.Duration            // of answers about nodes
	ServiceTTL map[string]time.Duration // of answers about services: by name, by a prefix with *, or * for the rest
	// OnlyPassing omits instances with a check in warning. Instances with a critical check are always omitted.
	OnlyPassing bool
	UDPAnswers  int           // records in a UDP answer to clients without EDNS; 0: 3
	MaxStale    time.Duration // how old an answer may be; 0: always ask the leader
	// Truncate sets TC also if UDPAnswers has shortened an answer or if addresses do not fit.
	Truncate bool
	// AddressLimit is the largest number of addresses of a service in an answer; 0: no limit.
	AddressLimit int
	// WithoutTexts omits the metadata of nodes unless the query asks for TXT records.
	WithoutTexts bool
	SOA          SOA

	Recursors    []string      // host or host:port of the servers for other domains; empty: queries for other domains are refused
	RecursorTime time.Duration // timeout for one of them; 0: 2 s

	// Answered is told of each answer about our own domains, or about an address if reverse is set; nil: nobody is told.
	Answered func(reverse bool, began time.Time)

	Intn func(n int) int // returns a random number in [0, n); must be safe for concurrent use
	Now  func() time.Time
	Log  *slog.Logger
}

// SOA holds the numbers of the SOA record, in seconds. MinTTL is how long resolvers cache negative answers.
type SOA struct{ Refresh, Retry, Expire, MinTTL int }

// DefaultSOA returns Consul's default, with which negative answers are not cached.
func DefaultSOA() SOA { return SOA{Refresh: 3600, Retry: 600, Expire: 86400} }

// AnyAge is Consul's default for MaxStale: ten years.
const AnyAge = 10 * 365 * 24 * time.Hour

// Server answers DNS queries.
type Server struct {
	o       Options
	domains []string
	room    chan struct{} // one token for each running query
}

// ErrOptions is returned by New for invalid options.
var ErrOptions = fault.New(fault.Invalid, "DNS cannot be served so")

// New returns a server. Serve runs it.
func New(o Options) (*Server, error) {
	s := &Server{o: o, room: make(chan struct{}, maxQueries)}
	if o.Directory == nil || o.Intn == nil || o.Now == nil {
		return nil, fmt.Errorf("dnsapi: directory, randomness and clock are required: %w", ErrOptions)
	}
	for _, d := range []string{o.Domain, o.AltDomain} {
		if d == "" && len(s.domains) > 0 {
			continue
		}
		if !isHostName(d) || d == "." {
			return nil, ErrOptions.WithHint("domain and alt_domain must be domain names such as consul, of letters, digits and hyphens")
		}
		s.domains = append(s.domains, dns.Fqdn(d))
	}
	if o.Datacenter == "" {
		return nil, ErrOptions.WithHint("the datacenter needs a name")
	}
	if o.NodeTTL < 0 || o.UDPAnswers < 0 || o.MaxStale < 0 || o.AddressLimit < 0 || o.RecursorTime < 0 {
		return nil, ErrOptions.WithHint("node_ttl, udp_answer_limit, a_record_limit, max_stale and recursor_timeout must not be negative")
	}
	if min(o.SOA.Refresh, o.SOA.Retry, o.SOA.Expire, o.SOA.MinTTL) < 0 {
		return nil, ErrOptions.WithHint("the numbers of soa must not be negative")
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

// Serve answers on both sockets until ctx ends or one of them fails. It closes them, and returns once every query has been
// answered. It may run for several pairs.
func (s *Server) Serve(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	handle := func(network string) dns.Handler {
		return dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) { s.handle(ctx, w, m, network) })
	}
	servers := []*dns.Server{
		{PacketConn: udp, UDPSize: maxUDP, Handler: handle("udp"), ReadTimeout: readTime},
		{
			Listener: &bounded{Listener: tcp, room: make(chan struct{}, maxConns)}, Handler: handle("tcp"), ReadTimeout: readTime,
			WriteTimeout: readTime, MaxTCPQueries: maxPerConn, IdleTimeout: func() time.Duration { return idleTime },
		},
	}
	errs := make([]error, len(servers))
	var started, running sync.WaitGroup
	for i, server := range servers {
		started.Add(1)
		server.NotifyStartedFunc = started.Done
		running.Go(func() {
			defer cancel()
			errs[i] = server.ActivateAndServe()
		})
	}
	started.Wait()
	<-ctx.Done()
	for _, server := range servers {
		_ = server.Shutdown() // fails only if the server is no longer running
	}
	running.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("dns: %w", err)
		}
	}
	return nil
}

// handle answers one query.
func (s *Server) handle(ctx context.Context, w dns.ResponseWriter, m *dns.Msg, network string) {
	select {
	case s.room <- struct{}{}:
		defer func() { <-s.room }()
	default:
		if network == "tcp" {
			_ = w.Close() // the client sees that there will be no answer
		}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(queryTime, 2*s.o.RecursorTime))
	defer cancel()
	room := maxAnswer
	if a, ok := w.RemoteAddr().(*net.UDPAddr); ok && a.IP.IsLoopback() {
		room = maxLocal
	}
	if err := w.WriteMsg(s.reply(ctx, m, network, room)); err != nil {
		s.o.Log.Debug("a DNS answer could not be sent", "network", network, "error", err)
	}
}

// reply returns the answer to a query. Over UDP it has at most room bytes.
func (s *Server) reply(ctx context.Context, m *dns.Msg, network string, room int) *dns.Msg {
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
		r.SetEdns0(maxUDP, opt.Do()) // RFC 3225 requires the same DO bit in the answer
	}
	s.fit(r, opt, network, room)
	return r
}

// bounded is a listener with a limit of open connections. It closes new connections above the limit.
type bounded struct {
	net.Listener
	room chan struct{}
}

// Accept returns the next connection within the limit.
func (b *bounded) Accept() (net.Conn, error) {
	for {
		c, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case b.room <- struct{}{}:
			return &boundedConn{Conn: c, leave: sync.OnceFunc(func() { <-b.room })}, nil
		default:
			_ = c.Close() // the client may try again
		}
	}
}

type boundedConn struct {
	net.Conn
	leave func()
}

// Close closes the connection and makes room.
func (c *boundedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}
