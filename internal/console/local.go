package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// LocalOptions configure a Local.
type LocalOptions struct {
	// Address is a loopback address. Port 0 selects a free port.
	Address  netip.AddrPort
	Cluster  *backend.Cluster
	Writable bool
	// Name, ClusterID and Flags are described in web.Options.
	Name, ClusterID string
	Flags           func(words []string) []string
	// SignedIn, if not nil, is called when a browser has used a link.
	SignedIn func()
}

// Local is the console of `holdfast ui`.
type Local struct {
	listener net.Listener
	sessions sessions
	site     *web.Site
	signedIn func()
}

// sessionHeader carries the secret that the browser keeps in storage that only this origin can read.
// The cookie alone is not enough, because the browser also sends it to other ports of this host.
const sessionHeader = "Holdfast-Session"

// Listen opens the console's port. Call Serve to serve it.
func Listen(o LocalOptions) (*Local, error) {
	if !o.Address.Addr().IsLoopback() {
		return nil, fmt.Errorf("%s is not a loopback address", o.Address.Addr())
	}
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(o.Address))
	if err != nil {
		return nil, err
	}
	l := &Local{listener: listener, signedIn: o.SignedIn}
	l.site = web.New(web.Options{
		Base: "/", Sections: allSections(), Needs: needs(), Writable: o.Writable, Name: o.Name, ClusterID: o.ClusterID, Flags: o.Flags,
		Connect: func(r *http.Request) (*backend.Cluster, consulclient.Client, bool) {
			secret := r.Header.Get(sessionHeader)
			// Another port can set further cookies with the same name.
			ok := slices.ContainsFunc(r.CookiesNamed(cookieName(r)), func(c *http.Cookie) bool { return l.sessions.valid(c.Value, secret) })
			return o.Cluster, o.Cluster.Consul(), ok
		},
	})
	return l, nil
}

// URL returns the address of the console, which contains no secret.
func (l *Local) URL() string { return "http://" + l.listener.Addr().String() + "/" }

// NewLink returns a link that signs in one browser, and invalidates the previous link. The secret is
// in the fragment, which browsers omit from requests.
func (l *Local) NewLink() string { return l.URL() + "#link=" + l.sessions.newLink() }

// Serve serves the console until ctx is done, and closes its port.
func (l *Local) Serve(ctx context.Context) error {
	server := &http.Server{
		Handler: http.HandlerFunc(l.serve), BaseContext: func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(l.listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func (l *Local) serve(w http.ResponseWriter, r *http.Request) {
	web.SetHeaders(w.Header())
	origin := r.Header.Get("Origin")
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case !isLoopback(r.Host):
		http.Error(w, "This console responds only at "+l.URL()+" and other loopback addresses.\nFrom another host, forward its port with ssh -L instead of using a proxy.", http.StatusForbidden)
	case origin != "http://"+r.Host && (origin != "" || !reads):
		http.Error(w, "This console accepts requests only from its own pages.", http.StatusForbidden)
	case r.Method == http.MethodPost && r.URL.Path == "/session":
		l.signIn(w, r)
	default:
		l.site.ServeHTTP(w, r)
	}
}

// signIn exchanges the secret of a link for the cookie and the header secret of a session.
func (l *Local) signIn(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<10)
	cookie, header, ok := l.sessions.redeem(r.PostFormValue("link"))
	if !ok {
		http.Error(w, "This link has been used or replaced.", http.StatusUnauthorized)
		return
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName(r), Value: cookie, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	io.WriteString(w, header)
	if l.signedIn != nil {
		l.signedIn()
	}
}

// isLoopback reports whether a Host header names the browser's own host, which rules out DNS
// rebinding. Any port is accepted, because an SSH forward can change the port.
func isLoopback(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	return name == "localhost" || net.ParseIP(name).IsLoopback()
}

// cookieName contains the port that the browser uses, because browsers share cookies between ports.
func cookieName(r *http.Request) string { return "holdfast-" + (&url.URL{Host: r.Host}).Port() }
