package node

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/etcd/etcdapi"
	"holdfast.dev/holdfast/internal/pki/pkiapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/store/core"
)

// clientSide holds all client-facing servers. clientSide is nil for the member of a Consul agent,
// whose clients connect through the agent.
type clientSide struct {
	config *config.Config
	core   *core.Core
	binder listeners.Binder
	life   *lifetime

	gates              []*authn.Gate
	grpc               *grpc.Server
	requestsClientCert func(context.Context) bool // reports whether the public port requests client certificates
	webs               []*http.Server
	parts              []clientPart
	work               sync.WaitGroup

	opened chan struct{} // closed when the member is ready; until then only probes are served
}

// clientPart is one gate and the servers behind it.
type clientPart struct {
	gate  *authn.Gate
	grpc  bool
	local bool // the admin socket
	web   *http.Server
}

// warnAfter converts etcd's 0, which means "log every call", to the equivalent etcdapi value.
func warnAfter(d time.Duration) time.Duration {
	if d == 0 {
		return time.Nanosecond
	}
	return d
}

// bindClients opens the client, metrics and public sockets and builds their servers. bindClients
// does not start serving.
func (n *Node) bindClients(ctx context.Context) error {
	c := n.config
	f := &clientSide{config: c, core: n.core, binder: n.binder(), life: n.life, requestsClientCert: n.authority.EST.ServesEST, opened: make(chan struct{})}
	n.clients = f
	o := etcdapi.Options{
		Core: n.core, Principal: authn.PrincipalFromContext, Reader: listeners.ReaderOf, Budget: n.answers, Report: f.report, Logger: n.log, Now: n.env.Now, Opened: f.opened,
		NotServingOnDefrag: c.Gates.NotServingOnDefrag, SlowDisk: n.self.slowDisk,
		MaxRequestBytes: int(c.Limits.MaxRequestBytes), MaxTxnOps: int(c.Limits.MaxTxnOps), MaxConcurrentStreams: c.Limits.MaxConcurrentStreams,
		KeepaliveMinTime: c.Keepalive.MinTime, KeepaliveInterval: c.Keepalive.Interval, KeepaliveTimeout: c.Keepalive.Timeout,
		WarnAfter: warnAfter(c.Checks.WarnUnary), DetailedMetrics: c.Web.MetricsLevel == "extensive",
	}
	if n.tracer != nil {
		o.Tracer = n.tracer
	}
	api, err := etcdapi.New(o)
	if err != nil {
		return err
	}
	n.api = api
	if err := n.metrics.register(api.Registry(), memberCollector{n.self, n.core, &n.needs}); err != nil {
		return err
	}
	f.grpc = api.NewGRPCServer(grpc.Creds(authn.Credentials()))
	web, err := f.webHandler(api, n.adminHandler())
	if err != nil {
		return err
	}
	signed := pkiapi.New(pkiapi.Options{
		Authority: n.authority, Now: n.env.Now, Log: n.log, SendCRL: n.admin.SendList,
	})
	if n.pki != nil {
		n.pki.responder = signed
	}
	if err := f.bindAll(ctx, n.ids, web, api.NewMetricsHandler(), n.admin.PublicHandler(), signed); err != nil || n.renewal == nil {
		return err
	}
	return n.bindAdminSocket(ctx, adminapi.WithHost(&localHost{renewal: n.renewal, disk: n.disk}, web))
}

// bindAll opens all client-facing sockets.
func (f *clientSide) bindAll(ctx context.Context, ids identities, web, metrics, public, signed http.Handler) error {
	c, open := f.config, f.config.Mode == config.ModeEtcd
	client := authn.GateOptions{Side: authn.ClientSide, Routes: authn.ServeGRPC | authn.ServeWeb, TLS: ids.client, Open: open}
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
	if err := f.bind(ctx, c.Listen.Metrics, authn.GateOptions{Side: authn.MetricsSide, Routes: authn.ServeWeb, TLS: ids.metrics, Open: open}, metrics); err != nil {
		return err
	}
	if c.Mode == config.ModeServer {
		return errors.Join(
			f.bind(ctx, c.Listen.Public, authn.GateOptions{Side: authn.PublicSide, Routes: authn.ServeWeb, TLS: ids.public, RequestCert: f.requestsClientCert}, f.waitUntilReady(public)),
			f.bind(ctx, c.Listen.PKI, authn.GateOptions{Side: authn.PKISide, Routes: authn.ServeWeb}, f.waitUntilReady(signed)))
	}
	return nil
}

// report returns this member's status for metrics and health checks.
func (f *clientSide) report() core.Status {
	s, err := f.core.Status(f.life.ctx, system)
	if err != nil {
		f.life.log.Debug("failed to get this member's status", "error", err)
	}
	return s
}

// webHandler serves own, Holdfast's admin API, alongside etcd's HTTP endpoints.
func (f *clientSide) webHandler(api *etcdapi.API, own http.Handler) (http.Handler, error) {
	c := f.config
	web, err := api.NewWebHandler(etcdapi.WebOptions{
		GRPC: f.grpc, CORS: origins(c), HostWhitelist: orAll(c.Web.HostWhitelist),
		DisableGateway: !c.Web.Gateway, Pprof: c.Web.Pprof,
	})
	if err != nil {
		return nil, err
	}
	// Prevent web pages from making requests with the browser's client certificate.
	admin := http.NewCrossOriginProtection().Handler(own)
	return f.waitUntilReady(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, admintypes.AdminPrefix):
			admin.ServeHTTP(w, r)
		case c.Mode == config.ModeServer && (r.URL.Path == "/metrics" || strings.HasPrefix(r.URL.Path, "/debug/")) && !f.maySeeStatus(r):
			http.Error(w, "permission denied", http.StatusForbidden)
		default:
			web.ServeHTTP(w, r)
		}
	})), nil
}

// waitUntilReady makes requests wait until this member is ready, except for probes, metrics and
// status.
func (f *clientSide) waitUntilReady(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		top, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if probe := top == "health" || top == "livez" || top == "readyz" || top == "metrics"; !probe && r.URL.Path != admintypes.AdminPrefix+"status" {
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
	who, err := f.core.Logins.Identify(authn.PrincipalFromContext(r.Context()), "")
	if err == nil {
		_, err = f.core.Status(r.Context(), who)
	}
	return err == nil
}

// origins returns the allowed CORS origins. etcd allows all origins by default, while `holdfast
// server` allows only same-origin requests.
func origins(c *config.Config) []string {
	if c.Mode == config.ModeServer {
		return c.Web.CORS
	}
	return orAll(c.Web.CORS)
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
	gates, err := f.binder.Bind(ctx, urls.Strings(), o)
	if err != nil {
		return err
	}
	for _, g := range gates {
		p := clientPart{gate: g, grpc: o.Routes&authn.ServeGRPC != 0}
		if o.Routes&authn.ServeWeb != 0 {
			p.web = newWebServer(h, o.Side, f.config, f.life.log)
			f.webs = append(f.webs, p.web)
		}
		f.gates, f.parts = append(f.gates, g), append(f.parts, p)
	}
	return nil
}

// newWebServer returns a server with the configured limits.
func newWebServer(h http.Handler, side authn.Side, c *config.Config, log *slog.Logger) *http.Server {
	streams := c.Limits.MaxConcurrentStreams
	if streams == math.MaxUint32 {
		streams = listeners.WebStreams
	}
	return listeners.NewWebServer(h, side, int(min(streams, math.MaxInt32)), log)
}

// serve releases the requests that are waiting for the member to become ready.
func (f *clientSide) serve() {
	if f != nil {
		close(f.opened)
	}
}

// start starts the servers.
func (f *clientSide) start() {
	if f == nil {
		return
	}
	for _, p := range f.parts {
		if p.grpc {
			f.work.Go(func() { f.life.watchWeb(f.grpc.Serve(p.gate.GRPC())) })
		}
		if p.web != nil {
			f.work.Go(func() { f.life.watchWeb(p.web.Serve(p.gate.Web())) })
		}
		f.work.Go(func() { f.life.watchGate(p.gate.Serve()) })
	}
}

// announce logs each client socket.
func (f *clientSide) announce() {
	if f == nil {
		return
	}
	for _, u := range f.config.Listen.Client {
		if config.Secure(u) {
			f.life.log.Info("serving client traffic securely", "traffic", "grpc+http", "address", u.Host)
		} else {
			f.life.log.Info("serving client traffic insecurely; this is strongly discouraged!", "traffic", "grpc+http", "address", u.Host)
		}
	}
	for _, u := range slices.Concat(f.config.Listen.HTTP, f.config.Listen.Metrics, f.config.Listen.Public, f.config.Listen.PKI) {
		f.life.log.Info("serving", "url", u.String())
	}
}

// drain stops accepting connections and lets in-flight calls finish.
func (f *clientSide) drain() {
	if f == nil {
		return
	}
	for _, g := range f.gates {
		if err := listeners.IgnoreClosed(g.Close()); err != nil {
			f.life.log.Debug("failed to close a socket", "error", err)
		}
	}
	f.work.Go(f.grpc.GracefulStop) // close forces the stop if clients stay connected
}

// close closes everything that is still open.
func (f *clientSide) close() error {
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

// addresses serves Node.Address, which only tests call.
func (f *clientSide) addresses() []string {
	if f == nil {
		return nil
	}
	var out []string
	for _, p := range f.parts {
		if p.grpc && !p.local {
			out = append(out, p.gate.Addr().String())
		}
	}
	return out
}
