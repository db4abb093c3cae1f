package etcdapi

import (
	"context"
	"encoding/json"
	"expvar"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	gw "go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/api/v3/version"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
)

// WebOptions configure the HTTP side of a client port.
type WebOptions struct {
	GRPC *grpc.Server // serves gRPC clients that also offer http/1.1; if nil, they are rejected
	// CORS lists the origins, other than the server's own, that may send requests. HostWhitelist
	// lists the Host headers that a port without TLS accepts. "*" allows all values, and an empty
	// list allows none.
	CORS, HostWhitelist []string
	DisableGateway      bool
	Pprof               bool // serve /debug/pprof to every client
}

// NewWebHandler returns the HTTP handler of a client port: the JSON gateway, health checks, metrics
// and version. The http.Server must put the principal into the context with ConnContext.
func (a *API) NewWebHandler(o WebOptions) (http.Handler, error) {
	mux := http.NewServeMux()
	a.handleMetrics(mux)
	a.handleHealth(mux)
	mux.HandleFunc("/version", get(a.serveVersion))
	mux.HandleFunc("/debug/vars", get(serveVars))
	if o.Pprof {
		handlePprof(mux)
	}
	if !o.DisableGateway {
		h, err := a.gateway()
		if err != nil {
			return nil, err
		}
		mux.Handle("/v3/", h)
	}
	return &webHandler{a: a, grpc: o.GRPC, cors: setOf(o.CORS), hosts: setOf(o.HostWhitelist), mux: mux}, nil
}

func setOf(list []string) map[string]bool {
	set := make(map[string]bool, len(list))
	for _, s := range list {
		set[s] = true
	}
	return set
}

// webHandler checks requests before the mux handles them.
type webHandler struct {
	a           *API
	grpc        *grpc.Server
	cors, hosts map[string]bool
	mux         *http.ServeMux
}

func (h *webHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if isGRPC(r.Header.Get("Content-Type")) {
		h.serveGRPC(w, r)
		return
	}
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
		r.URL.Path = "/v3/" + rest
	}
	if h.a.refuseHost(w, r, h.hosts) {
		return
	}
	switch origin := r.Header.Get("Origin"); {
	case h.cors["*"]:
		allowOrigin(w, "*")
	case h.cors[origin]:
		allowOrigin(w, origin)
	case origin != "" && !sameOrigin(origin, r.Host):
		// Preventing the page from reading the response is not enough. The browser would still send
		// the request, or open the websocket, with the user's client certificate.
		http.Error(w, "requests from this origin are not allowed", http.StatusForbidden)
		return
	}
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusOK)
		return
	}
	h.mux.ServeHTTP(w, r)
}

// refuseHost refuses a request without TLS whose Host header is not in hosts. In a DNS rebinding attack
// the browser sends the attacker's host name (CVE-2018-5702).
func (a *API) refuseHost(w http.ResponseWriter, r *http.Request, hosts map[string]bool) bool {
	host := hostname(r.Host)
	if r.TLS != nil || hosts["*"] || hosts[host] {
		return false
	}
	a.log.Warn("rejecting HTTP request to prevent DNS rebinding attacks", "host", host)
	http.Error(w, misdirected(host), http.StatusMisdirectedRequest)
	return true
}

// CheckHost applies a host whitelist to another handler of a client port. It also accepts IP addresses
// and localhost, which an attacker cannot rebind.
func (a *API) CheckHost(whitelist []string, next http.Handler) http.Handler {
	hosts := setOf(append([]string{"localhost"}, whitelist...))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if net.ParseIP(hostname(r.Host)) != nil || !a.refuseHost(w, r, hosts) {
			next.ServeHTTP(w, r)
		}
	})
}

// serveGRPC serves a gRPC call through net/http, which is correct but slow.
func (h *webHandler) serveGRPC(w http.ResponseWriter, r *http.Request) {
	if h.grpc == nil || r.ProtoMajor < 2 {
		http.Error(w, "gRPC requires HTTP/2 and a port that serves gRPC", http.StatusHTTPVersionNotSupported)
		return
	}
	h.a.metrics.slowGRPC.Add(1)
	h.a.webGRPC.Do(func() {
		h.a.log.Warn("a gRPC client offers http/1.1 in addition to h2 and is served on a slow path that uses several times more CPU;"+
			" configure the client to offer only h2 (HAProxy: alpn h2; Envoy: alpn_protocols: [h2])", "remote", r.RemoteAddr)
	})
	h.grpc.ServeHTTP(w, r)
}

// sameOrigin reports whether origin refers to host.
func sameOrigin(origin, host string) bool {
	_, from, ok := strings.Cut(origin, "://")
	return ok && strings.EqualFold(from, host)
}

// hostname returns host without its port.
func hostname(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return host
}

func allowOrigin(w http.ResponseWriter, origin string) {
	h := w.Header()
	h.Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
	if origin != "*" {
		h.Add("Vary", "Origin")
	}
}

func misdirected(host string) string {
	return fmt.Sprintf(`
etcd received your request, but the Host header was unrecognized.

To fix this, choose one of the following options:
- Enable TLS, then any HTTPS request will be allowed.
- Add the hostname you want to use to the whitelist in settings.
  - e.g. etcd --host-whitelist %q

This requirement has been added to help prevent "DNS Rebinding" attacks (CVE-2018-5702).
`, host)
}

func (a *API) serveVersion(w http.ResponseWriter, _ *http.Request) {
	body, err := json.Marshal(version.Versions{Server: ServerVersion, Cluster: ClusterVersion, Storage: StorageVersion})
	if err != nil {
		http.Error(w, "internal error", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if _, err := w.Write(body); err != nil {
		a.log.Debug("failed to write the /version response", "error", err)
	}
}

// serveVars serves the expvar variables, except the command line, which may contain secrets.
func serveVars(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	sep := "{\n"
	expvar.Do(func(kv expvar.KeyValue) {
		if kv.Key == "cmdline" {
			return
		}
		fmt.Fprintf(w, "%s%q: %s", sep, kv.Key, kv.Value)
		sep = ",\n"
	})
	fmt.Fprint(w, "\n}\n")
}

func handlePprof(mux *http.ServeMux) {
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
}

// gateway returns the JSON gateway. It calls the API inside this process.
func (a *API) gateway() (http.Handler, error) {
	trace := runtime.WithMetadata(func(_ context.Context, r *http.Request) metadata.MD {
		if parent := r.Header.Get("Traceparent"); a.o.Tracer != nil && parent != "" {
			return metadata.Pairs("traceparent", parent)
		}
		return nil
	})
	// As in etcd, a header such as Grpc-Metadata-Token becomes gRPC metadata.
	mux := runtime.NewServeMux(trace, runtime.WithLegacyHeaderMatching(), runtime.WithMarshalerOption(runtime.MIMEWildcard, &runtime.HTTPBodyMarshaler{
		Marshaler: streamErrorMarshaler{&runtime.JSONPb{
			MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		}},
	}))
	ctx, conn := context.Background(), newLoopback(a)
	for _, register := range []func() error{
		func() error { return gw.RegisterKVHandlerClient(ctx, mux, pb.NewKVClient(conn)) },
		func() error { return gw.RegisterWatchHandlerClient(ctx, mux, pb.NewWatchClient(conn)) },
		func() error { return gw.RegisterLeaseHandlerClient(ctx, mux, pb.NewLeaseClient(conn)) },
		func() error { return gw.RegisterClusterHandlerClient(ctx, mux, pb.NewClusterClient(conn)) },
		func() error { return gw.RegisterMaintenanceHandlerClient(ctx, mux, pb.NewMaintenanceClient(conn)) },
		func() error { return gw.RegisterAuthHandlerClient(ctx, mux, pb.NewAuthClient(conn)) },
		func() error { return lockpb.RegisterElectionHandlerClient(ctx, mux, lockpb.NewElectionClient(conn)) },
		func() error { return lockpb.RegisterLockHandlerClient(ctx, mux, lockpb.NewLockClient(conn)) },
	} {
		if err := register(); err != nil {
			return nil, err
		}
	}
	return a.websockets(a.limitBody(mux)), nil
}

// inTurns lets the turn of a range or a transaction last until its JSON has been encoded, which costs
// far more than the read.
func (a *API) inTurns(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v3/kv/range", "/v3/kv/txn":
			ctx, work := a.working(r.Context(), a.o.Principal(r.Context()))
			defer work.End()
			w, r = turnWriter{w, work}, r.WithContext(ctx)
		}
		h.ServeHTTP(w, r)
	})
}

// turnWriter ends a work before the response goes to the network.
type turnWriter struct {
	http.ResponseWriter
	work *turns.Work
}

// Write implements http.ResponseWriter.
func (w turnWriter) Write(b []byte) (int, error) {
	w.work.End()
	return w.ResponseWriter.Write(b)
}
