package proxy

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
)

// serveAsHTTP passes a connection to the HTTP server, either to report the reason for a rejection
// or to authorize each request. Clients that negotiated a protocol other than HTTP/1.1 are
// disconnected, because there is no common way to send them an error. The Docker client does not
// negotiate a protocol.
func (p *Proxy) serveAsHTTP(ctx context.Context, c net.Conn) {
	if t, ok := c.(*tls.Conn); ok && slices.Contains([]string{"http/1.1", ""}, t.ConnectionState().NegotiatedProtocol) {
		select {
		case p.web <- c:
			return
		case <-ctx.Done():
		}
	}
	c.Close()
}

type connKey struct{}

func (p *Proxy) newWebServer() *http.Server {
	transport := &http.Transport{
		DisableCompression: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: dialLimit}).DialContext(ctx, p.o.Network, p.o.Address)
		},
	}
	service := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "localhost"}) },
		Transport:     transport,
		FlushInterval: -1, // stream events and logs without buffering
		ErrorLog:      listeners.DebugLogger(p.o.Log),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil {
				p.o.Log.Warn("the service behind the proxy is not responding", "error", err)
			}
			writeError(w, http.StatusBadGateway, errService)
		},
	}
	return &http.Server{
		ErrorLog: listeners.DebugLogger(p.o.Log), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, ok := p.admit(w, r)
			if !ok {
				return
			}
			if r.Method != http.MethodGet && r.Method != http.MethodHead { // a query may contain secrets, such as build arguments
				p.o.Log.Info("allowed", "user", user, "method", r.Method, "uri", r.URL.EscapedPath())
			}
			if hijacks(r) {
				p.forwardHijacking(w, r)
			} else {
				service.ServeHTTP(w, r)
			}
		}),
	}
}

var (
	errService = fault.New(fault.Unavailable, "the service behind the proxy is not responding")
	errRules   = fault.New(fault.Denied, "the proxy's rules do not allow this request")
)

// admit authorizes a request. If the request is denied, admit writes the error response.
func (p *Proxy) admit(w http.ResponseWriter, r *http.Request) (user string, ok bool) {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	live, ok := authn.Inspect(c)
	if !ok {
		writeError(w, http.StatusForbidden, errRules)
		return "", false
	}
	user = live.Subject.CommonName
	if err := p.checkCertificate(live); err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return user, false
	}
	if p.o.Allow == nil { // the connection was rejected for a reason that no longer applies
		writeError(w, http.StatusServiceUnavailable, errService.WithHint("try again"))
		return user, false
	}
	if !p.o.Allow(user, r.Method, r.RequestURI) {
		p.o.Log.Warn("denied a request", "user", user, "method", r.Method, "uri", r.URL.EscapedPath())
		writeError(w, http.StatusForbidden, errRules.WithHint("%s, %s %s", user, r.Method, r.URL.EscapedPath()))
		return user, false
	}
	return user, true
}

// writeError writes an error response in the JSON format that the Docker client displays.
func writeError(w http.ResponseWriter, status int, err error) {
	reason := err.Error()
	if hint := fault.From(err).Hint; hint != "" {
		reason = fmt.Sprintf("%s (%s)", reason, hint)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Connection", "close")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]string{"message": "holdfast proxy: " + reason})
}

// connListener is a net.Listener that yields connections that have already been accepted.
type connListener struct {
	conns chan net.Conn
	ctx   context.Context // ends with Serve
	addr  net.Addr
}

// Accept implements net.Listener.
func (h connListener) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h connListener) Close() error { return nil }

// Addr implements net.Listener.
func (h connListener) Addr() net.Addr { return h.addr }
