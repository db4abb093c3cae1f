package node

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/etcd/etcdapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// clientSide holds all client-facing servers. The member of a Consul agent has none, because
// its clients connect through the agent.
type clientSide struct {
	member.Runtime
	Core      *core.Core
	Binder    listeners.Binder
	listed    *deployment.Host
	etcdRules bool         // etcd's access rules apply, so clients may be anonymous
	web       http.Handler // serves HTTP on the client ports

	gates []*authn.Gate
	grpc  *grpc.Server
	webs  []*http.Server
	parts []clientPart
	work  sync.WaitGroup

	opened chan struct{} // closed when the member is ready; until then only probes are served

	// draining keeps drain from adding work once close may be waiting for it.
	draining sync.Once
}

// clientPart is one gate and the servers behind it.
type clientPart struct {
	gate *authn.Gate
	grpc bool
	web  *http.Server
}

// warnAfter converts etcd's 0, which means "log every call", to the equivalent etcdapi value.
func warnAfter(d time.Duration) time.Duration {
	if d == 0 {
		return time.Nanosecond
	}
	return d
}

// bindClients opens the client and metrics sockets and builds their servers.
func (n *Node) bindClients(ctx context.Context, admin http.Handler) error {
	c, f := n.Config, n.clients
	f.Core, f.Binder = n.Core, n.Binder()
	o := etcdapi.Options{
		Core: n.Core, Principal: authn.PrincipalFromContext, Reader: listeners.ReaderOf, Budget: n.Env.Answers, Turns: n.Env.Turns, Report: f.report, Logger: n.Log, Now: n.Env.Now, Opened: f.opened,
		NotServingOnDefrag: c.Gates.NotServingOnDefrag, SlowDisk: n.Health.SlowDisk,
		MaxRequestBytes: int(c.Limits.MaxRequestBytes), MaxTxnOps: int(c.Limits.MaxTxnOps), MaxConcurrentStreams: c.Limits.MaxConcurrentStreams,
		KeepaliveMinTime: time.Duration(c.Keepalive.MinTime), KeepaliveInterval: time.Duration(c.Keepalive.Interval), KeepaliveTimeout: time.Duration(c.Keepalive.Timeout),
		WarnAfter: warnAfter(time.Duration(c.Checks.WarnUnary)), DetailedMetrics: c.Web.MetricsLevel == "extensive",
	}
	if n.Tracer != nil {
		o.Tracer = n.Tracer
	}
	api, err := etcdapi.New(o)
	if err != nil {
		return err
	}
	n.onClose(func() error { defer api.Wait(); return f.close() })
	n.onStart(f.start)
	n.metrics = api.Registry()
	if err := n.Health.Register(n.metrics); err != nil {
		return err
	}
	f.grpc = api.NewGRPCServer(grpc.Creds(authn.Credentials()))
	if f.web, err = f.webHandler(api, admin); err != nil {
		return err
	}
	return f.bindAll(ctx, n.TLS, f.web, api.NewMetricsHandler())
}

// bindAll opens the sockets that etcd also has.
func (f *clientSide) bindAll(ctx context.Context, ids member.Identities, web, metrics http.Handler) error {
	c, open := f.Config, f.etcdRules
	client := authn.GateOptions{Side: authn.ClientSide, Routes: authn.ServeGRPC | authn.ServeWeb, TLS: ids.Client, Open: open, Passwords: c.Auth.PasswordClients}
	if len(c.Listen.HTTP) > 0 {
		client.Routes = authn.ServeGRPC
	}
	if err := f.bind(ctx, c.Listen.Client, client, web); err != nil {
		return err
	}
	client.Routes = authn.ServeWeb
	if err := f.bind(ctx, c.Listen.HTTP, client, web); err != nil {
		return err
	}
	return f.bind(ctx, c.Listen.Metrics, authn.GateOptions{Side: authn.MetricsSide, Routes: authn.ServeWeb, TLS: ids.Metrics, Open: open}, metrics)
}

// report returns this member's status for metrics and health checks.
func (f *clientSide) report() core.Status {
	s, err := f.Core.Status(f.Life.Ctx, member.Self)
	if err != nil {
		f.Log.Debug("failed to get this member's status", "error", err)
	}
	return s
}

// webHandler serves own, Holdfast's admin API, alongside etcd's HTTP endpoints.
func (f *clientSide) webHandler(api *etcdapi.API, own http.Handler) (http.Handler, error) {
	c := f.Config
	origins := c.Web.CORS
	if f.etcdRules { // etcd allows all origins by default
		origins = orAll(origins)
	}
	web, err := api.NewWebHandler(etcdapi.WebOptions{
		GRPC: f.grpc, CORS: origins, HostWhitelist: orAll(c.Web.HostWhitelist),
		DisableGateway: !c.Web.Gateway, Pprof: c.Web.Pprof,
	})
	if err != nil {
		return nil, err
	}
	// Prevent web pages from making requests with the browser's client certificate.
	admin := api.CheckHost(orAll(c.Web.HostWhitelist), http.NewCrossOriginProtection().Handler(own))
	return f.waitUntilReady(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !f.admitsPasswordClient(r):
			http.Error(w, "permission denied", http.StatusForbidden)
		case strings.HasPrefix(r.URL.Path, admintypes.AdminPrefix):
			admin.ServeHTTP(w, r)
		case !f.etcdRules && (r.URL.Path == "/metrics" || strings.HasPrefix(r.URL.Path, "/debug/")) && !f.maySeeStatus(r):
			http.Error(w, "permission denied", http.StatusForbidden)
		default:
			web.ServeHTTP(w, r)
		}
	})), nil
}

// admitsPasswordClient reports false if a client without a certificate asks for anything but the etcd
// API, which checks each call itself. Patroni and APISIX read /version before they log in.
func (f *clientSide) admitsPasswordClient(r *http.Request) bool {
	who := authn.PrincipalFromContext(r.Context())
	if !who.IsPasswordClient() {
		return true
	}
	switch top, _, _ := strings.Cut(strings.TrimPrefix(path.Clean(r.URL.Path), "/"), "/"); {
	case r.URL.Path != path.Clean(r.URL.Path):
		return false
	case top == "version":
		return f.Core.Logins.Admit(who) == nil
	default:
		return top == "v3" || top == "v3beta" || slices.Contains(grpcPackages, strings.Split(top, ".")[0])
	}
}

// grpcPackages are the packages of the etcd API's services.
var grpcPackages = []string{"etcdserverpb", "v3lockpb", "v3electionpb"}

// waitUntilReady makes requests wait until this member is ready, except for probes, metrics, the
// status, and the requests that a new cluster may need in order to admit its listed members.
func (f *clientSide) waitUntilReady(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		top, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if probe := top == "health" || top == "livez" || top == "readyz" || top == "metrics"; !probe && r.URL.Path != admintypes.AdminPrefix+"status" && !f.listed.Unblocks(r) {
			select {
			case <-f.opened:
			case <-r.Context().Done():
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}

// maySeeStatus reports whether the caller is allowed to see this member's status. Under `holdfast
// server`, a valid certificate alone is not enough.
func (f *clientSide) maySeeStatus(r *http.Request) bool {
	who, err := f.Core.Logins.Identify(authn.PrincipalFromContext(r.Context()), "")
	if err == nil {
		_, err = f.Core.Status(r.Context(), who)
	}
	return err == nil
}

// orAll returns list, or "*" if list is empty, matching etcd's behavior.
func orAll(list []string) []string {
	if len(list) == 0 {
		return []string{"*"}
	}
	return list
}

// bind opens the sockets for urls, all served by h.
func (f *clientSide) bind(ctx context.Context, urls config.URLs, o authn.GateOptions, h http.Handler) error {
	gates, err := f.Binder.Bind(ctx, urls.Strings(), o)
	if err != nil {
		return err
	}
	for _, g := range gates {
		p := clientPart{gate: g, grpc: o.Routes&authn.ServeGRPC != 0}
		if o.Routes&authn.ServeWeb != 0 {
			p.web = member.NewWebServer(h, o.Side, f.Config, f.Life.Log)
			f.webs = append(f.webs, p.web)
		}
		f.gates, f.parts = append(f.gates, g), append(f.parts, p)
	}
	return nil
}

// start starts the servers.
func (f *clientSide) start() {
	for _, p := range f.parts {
		if p.grpc {
			f.work.Go(func() { f.Life.WatchWeb(f.grpc.Serve(p.gate.GRPC())) })
		}
		if p.web != nil {
			f.work.Go(func() { f.Life.WatchWeb(p.web.Serve(p.gate.Web())) })
		}
		f.work.Go(func() { f.Life.WatchGate(p.gate.Serve()) })
	}
}

// announce logs each client socket.
func (f *clientSide) announce() {
	if f.grpc == nil {
		return
	}
	for _, u := range f.Config.Listen.Client {
		if config.Secure(u) {
			f.Log.Info("serving client traffic securely", "traffic", "grpc+http", "address", u.Host)
		} else {
			f.Log.Info("serving client traffic insecurely; this is strongly discouraged!", "traffic", "grpc+http", "address", u.Host)
		}
	}
	for _, u := range slices.Concat(f.Config.Listen.HTTP, f.Config.Listen.Metrics, f.Config.Listen.Public, f.Config.Listen.PKI) {
		f.Log.Info("serving", "url", u.String())
	}
}

// drain stops accepting connections and lets in-flight calls finish.
func (f *clientSide) drain() {
	if f.grpc == nil {
		return
	}
	for _, g := range f.gates {
		if err := listeners.IgnoreClosed(g.Close()); err != nil {
			f.Log.Debug("failed to close a socket", "error", err)
		}
	}
	f.draining.Do(func() { f.work.Go(f.grpc.GracefulStop) }) // close forces the stop if clients stay connected
}

// close closes everything that is still open.
func (f *clientSide) close() error {
	f.draining.Do(func() {})
	var errs []error
	for _, g := range f.gates {
		errs = append(errs, listeners.IgnoreClosed(g.Close()))
	}
	if f.grpc != nil {
		f.grpc.Stop()
	}
	for _, w := range f.webs {
		errs = append(errs, w.Close())
	}
	f.work.Wait()
	return errors.Join(errs...)
}
