package discovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Options configures a Server.
type Options struct {
	Data      *datadir.Dir
	Log       *slog.Logger
	Now       func() time.Time
	Rand      io.Reader
	Directory consulapi.Directory
	Who       policy.Principal  // principal for the agent's catalog writes and for DNS reads
	Tokens    *agenttoken.Slots // nil if ACL tokens have no effect
	Binder    listeners.Binder

	Node      catalog.Node
	FormerIDs []string // previous IDs of the node
	Server    bool
	Gossip    *agent.GossipOptions // nil disables gossip
	Leader    func() bool
	Deputy    func() bool
	Members   func(ctx context.Context) ([]string, error)
	CutOff    func(ctx context.Context) (agent.CutOffNodes, error)

	Scripts, LocalScripts bool
	ConfineChecks         bool // see agent.Options
	Services, Checks      []json.RawMessage
	Outbound              authn.Outbound // client certificate and CAs for TLS health checks
	UpdateInterval        time.Duration

	HTTP       []HTTP
	DNS        []string // host:port
	DNSOptions dnsapi.Options
	API        consulapi.Options // options that are not derived from the fields above
	Rules      config.HTTPRules
	Admin      http.Handler // optional handler for Holdfast's admin API on the same port
	Console    Console
	Origins    config.URLs    // further addresses under which browsers reach the HTTP API
	Answers    *budget.Budget // memory budget for large responses; nil creates a separate budget
	Failed     func(error)    // called when a listener or the agent has failed permanently
}

// HTTP describes a group of HTTP API sockets that share the same gate options.
type HTTP struct {
	URLs    []string
	Gate    authn.GateOptions
	Opened  func(path string) error // called after a unix socket was opened
	Streams int
}

// Server runs this node's agent and gossip, the HTTP API, and DNS.
type Server struct {
	o      Options
	agent  *agent.Agent
	api    http.Handler
	gates  []*authn.Gate
	webs   []*http.Server
	names  *dnsapi.Server
	pairs  []dnsPair
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup
}

// dnsPair holds the two sockets of one DNS address.
type dnsPair struct {
	udp net.PacketConn
	tcp net.Listener
}

// Open opens the sockets and creates the agent. Call Run to serve.
func Open(ctx context.Context, o Options) (f *Server, err error) {
	f = &Server{o: o}
	f.ctx, f.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	services, checks, err := definitions(o.Services, o.Checks)
	if err != nil {
		return f, err
	}
	f.agent, err = agent.New(agent.Options{
		Node: o.Node, FormerIDs: o.FormerIDs, Directory: o.Directory, Who: o.Who, Tokens: o.Tokens, Identify: o.Directory.Identify, Store: o.Data, Log: o.Log, Now: o.Now, Rand: o.Rand,
		Gossip: o.Gossip, Scripts: o.Scripts, LocalScripts: o.LocalScripts, Secure: f.secure, Services: services, Checks: checks,
		UpdateInterval: o.UpdateInterval, Server: o.Server, IsLeader: o.Leader, IsDeputy: o.Deputy, RaftMembers: o.Members, CutOff: o.CutOff,
		ConfineChecks: o.ConfineChecks,
	})
	if err != nil {
		return f, err
	}
	api := o.API
	answers := cmp.Or(o.Answers, budget.New(budget.Options{}))
	api.Directory, api.Agent, api.Principal, api.Rand, api.Log = bounded{o.Directory}, f.agent, authn.PrincipalFromContext, o.Rand, o.Log
	api.Tokens, api.Caller = o.Tokens, authn.CallerFromContext
	api.Node, api.NodeID, api.Datacenter, api.Server = o.Node.Name, o.Node.ID, o.Node.Datacenter, o.Server
	f.api = answers.Handler(listeners.ReaderOf, consulapi.New(api).Handler())
	handler := o.Console.mount(withAdmin(f.api, o.Admin), withRules(f.api, o.Rules))
	// Prevent other sites' web pages from acting with the permissions of the browser's user.
	sameOrigin, names := http.NewCrossOriginProtection(), []string{o.Node.Name}
	for _, u := range o.Origins {
		if err := sameOrigin.AddTrustedOrigin(u.String()); err != nil {
			return f, err
		}
		names = append(names, u.Hostname())
	}
	sameOrigin.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "cross-origin request detected: behind a reverse proxy, start the agent with -ui-url and the address that users open, including its scheme and port", http.StatusForbidden)
	}))
	handler = withRules(sameOrigin.Handler(handler), o.Rules)
	for _, h := range o.HTTP {
		served := handler
		if h.Gate.Plain { // with TLS, the browser has verified the host name
			served = consulapi.RefusePages(handler, names...)
		}
		if err := f.bindHTTP(ctx, h, served); err != nil {
			return f, err
		}
	}
	return f, f.bindDNS(ctx)
}

// withAdmin serves admin under its path prefix. withAdmin avoids http.ServeMux, which would clean
// paths that may contain KV keys.
func withAdmin(api, admin http.Handler) http.Handler {
	if admin == nil {
		return api
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, admintypes.AdminPrefix) {
			admin.ServeHTTP(w, r)
			return
		}
		api.ServeHTTP(w, r)
	})
}

// bindHTTP opens sockets of the HTTP API.
func (f *Server) bindHTTP(ctx context.Context, h HTTP, handler http.Handler) error {
	gates, err := f.o.Binder.Bind(ctx, h.URLs, h.Gate)
	if err != nil {
		return err
	}
	for _, g := range gates {
		f.gates = append(f.gates, g)
		f.webs = append(f.webs, listeners.NewWebServer(handler, h.Gate.Side, h.Streams, f.o.Log))
	}
	for _, u := range h.URLs {
		if path, ok := strings.CutPrefix(u, "unix://"); ok && h.Opened != nil {
			if err := h.Opened(path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *Server) bindDNS(ctx context.Context) error {
	if len(f.o.DNS) == 0 {
		return nil
	}
	o := f.o.DNSOptions
	o.Directory, o.Who, o.Log, o.Now = f.o.Directory, f.o.Who, f.o.Log, f.o.Now
	if f.o.Tokens.Used() {
		o.Directory = &dnsDirectory{o: &f.o}
	}
	o.Datacenter, o.Intn = f.o.Node.Datacenter, rand.IntN
	var err error
	if f.names, err = dnsapi.New(o); err != nil {
		return err
	}
	var lc net.ListenConfig
	for _, address := range f.o.DNS {
		udp, err := lc.ListenPacket(ctx, "udp", address)
		if err != nil {
			return fmt.Errorf("dns: %w", err)
		}
		tcp, err := lc.Listen(ctx, "tcp", address)
		if err != nil {
			return errors.Join(fmt.Errorf("dns: %w", err), udp.Close())
		}
		f.pairs = append(f.pairs, dnsPair{udp, tcp})
	}
	return nil
}

// Agent returns this node's agent.
func (f *Server) Agent() *agent.Agent { return f.agent }

// API returns the handler of Consul's HTTP API, without the rules of a listener.
func (f *Server) API() http.Handler { return f.api }

// Run serves until Close.
func (f *Server) Run() {
	f.work.Go(func() { f.ended(f.agent.Run(f.ctx)) })
	for i, g := range f.gates {
		f.work.Go(func() {
			if err := f.webs[i].Serve(g.Web()); !errors.Is(err, http.ErrServerClosed) {
				f.ended(listeners.IgnoreClosed(err))
			}
		})
		f.work.Go(func() { f.ended(g.Serve()) })
	}
	for _, p := range f.pairs {
		f.work.Go(func() { f.ended(f.names.Serve(f.ctx, p.udp, p.tcp)) })
	}
	f.pairs = nil // Serve closes them
}

// ended reports the error of a component that stopped before Close.
func (f *Server) ended(err error) {
	if err != nil && f.ctx.Err() == nil {
		f.o.Failed(err)
	}
}

// Drain stops accepting connections.
func (f *Server) Drain() {
	for _, g := range f.gates {
		if err := listeners.IgnoreClosed(g.Close()); err != nil {
			f.o.Log.Debug("failed to close a socket", "error", err)
		}
	}
}

// Close stops everything.
func (f *Server) Close() error {
	f.cancel()
	var errs []error
	for _, g := range f.gates {
		errs = append(errs, listeners.IgnoreClosed(g.Close()))
	}
	for _, w := range f.webs {
		errs = append(errs, w.Close())
	}
	for _, p := range f.pairs {
		errs = append(errs, listeners.IgnoreClosed(p.udp.Close()), listeners.IgnoreClosed(p.tcp.Close()))
	}
	f.work.Wait()
	if f.agent != nil {
		errs = append(errs, f.agent.Close())
	}
	return errors.Join(errs...)
}

// secure performs the TLS handshake on a health check's connection.
func (f *Server) secure(ctx context.Context, c net.Conn, t agent.TLSTarget) (net.Conn, error) {
	o := f.o.Outbound
	o.SkipVerify = t.SkipVerify
	host := t.ServerName
	if host == "" {
		host, _, _ = net.SplitHostPort(c.RemoteAddr().String())
	}
	return authn.SecureForeign(ctx, c, o, authn.Target{Host: host, Protocols: t.Protocols}, authn.Env{Now: f.o.Now, Rand: f.o.Rand, Log: f.o.Log})
}

// Weaknesses lists this server's settings that are less secure than Holdfast's defaults.
func (f *Server) Weaknesses() (out []string) {
	for _, g := range f.gates {
		out = append(out, g.Weaknesses()...)
	}
	switch in, sealed := f.agent.GossipVerifies(); {
	case f.o.Gossip == nil || in && sealed:
	case sealed:
		out = append(out, "gossip: plaintext is accepted, so any host that can reach the port can send gossip")
	default:
		out = append(out, "gossip: not encrypted, so an attacker on the network can read it, and any host that can reach the port can join")
	}
	if f.o.Scripts {
		out = append(out, "checks: enable_script_checks is enabled, so any client that can register a check can run programs as this user")
	}
	for _, a := range f.o.DNS {
		if host, _, err := net.SplitHostPort(a); err == nil && !net.ParseIP(host).IsLoopback() {
			out = append(out, "dns: "+a+" responds to any client that can reach it, because DNS has no encryption or access control")
		}
	}
	return out
}

// definitions decodes the services and checks from configuration files.
func definitions(services, checks []json.RawMessage) (s []agent.ServiceDefinition, c []agent.CheckDefinition, err error) {
	s, c = make([]agent.ServiceDefinition, len(services)), make([]agent.CheckDefinition, len(checks))
	for i, data := range services {
		if err := json.Unmarshal(data, &s[i]); err != nil {
			return nil, nil, fmt.Errorf("service %d: %w", i+1, err)
		}
	}
	for i, data := range checks {
		if err := json.Unmarshal(data, &c[i]); err != nil {
			return nil, nil, fmt.Errorf("check %d: %w", i+1, err)
		}
	}
	return s, c, nil
}

// NodeID returns the node's UUID. The configured ID takes precedence over the stored ID. If neither
// ID exists, NodeID generates a random ID.
func NodeID(h *datadir.Dir, random io.Reader, configured string) (string, error) {
	data, ok, err := h.Load(layout.NodeID)
	if err != nil {
		return "", err
	}
	id := configured
	switch {
	case id != "" && ok && string(data) == id:
		return id, nil
	case id == "" && ok:
		return string(data), nil
	case id == "":
		if id, err = uuid.New(random); err != nil {
			return "", err
		}
	case ok: // store the previous ID, which the agent needs to update the catalog
		formers, err := FormerIDs(h)
		if err == nil {
			formers = append(slices.DeleteFunc(formers, func(f string) bool { return f == id || f == string(data) }), string(data))
			err = h.Store(layout.FormerNodeIDs, []byte(strings.Join(formers, "\n")))
		}
		if err != nil {
			return "", err
		}
	}
	return id, h.Store(layout.NodeID, []byte(id))
}

// FormerIDs returns this node's previous IDs.
func FormerIDs(h *datadir.Dir) ([]string, error) {
	data, _, err := h.Load(layout.FormerNodeIDs)
	return strings.Fields(string(data)), err
}

// TaggedAddresses returns the tagged addresses that Consul gives a node.
func TaggedAddresses(host string, more map[string]string) map[string]string {
	out := map[string]string{"lan": host, "wan": host}
	family := "_ipv4"
	if ip := net.ParseIP(host); ip != nil && ip.To4() == nil {
		family = "_ipv6"
	}
	out["lan"+family], out["wan"+family] = host, host
	maps.Copy(out, more)
	return out
}

// Reload replaces the services and checks that come from configuration files.
func (f *Server) Reload(ctx context.Context, services, checks []json.RawMessage) error {
	s, c, err := definitions(services, checks)
	if err != nil {
		return err
	}
	return f.agent.Reload(ctx, s, c)
}
