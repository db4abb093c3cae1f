package authn

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
)

// Socket is one address to listen on, for one or more URLs.
type Socket struct {
	Network, Address string // "tcp" with host:port, or "unix" with a path
	TLS, Plain       bool   // from the schemes of the URLs; both are set if http and https have the same address
	URLs             []string
}

// PlanSockets returns the smallest set of sockets for listen URLs (http, https, unix and unixs). A
// wildcard address also serves URLs with the same port and scheme, and http and https share a
// socket if their address is the same.
func PlanSockets(urls []string) ([]Socket, error) {
	var plan []Socket
	for _, u := range urls {
		s, err := parseListen(u)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(plan, func(p Socket) bool { return p.Network == s.Network && p.Address == s.Address }); i >= 0 {
			plan[i].TLS, plan[i].Plain = plan[i].TLS || s.TLS, plan[i].Plain || s.Plain
			plan[i].URLs = append(plan[i].URLs, u)
			continue
		}
		plan = append(plan, s)
	}
	var out, covered []Socket
	for i, s := range plan {
		if !slices.ContainsFunc(plan[:i], s.coveredBy) && (s.wildcard() || !slices.ContainsFunc(plan[i+1:], s.coveredBy)) {
			out = append(out, s)
			continue
		}
		covered = append(covered, s)
	}
	for _, s := range covered {
		i := slices.IndexFunc(out, s.coveredBy)
		out[i].URLs = append(out[i].URLs, s.URLs...)
	}
	for i, s := range out {
		for _, w := range out[i+1:] {
			if (w.wildcard() || s.wildcard()) && s.Network == w.Network && s.port() == w.port() && s.port() != "0" {
				return nil, fmt.Errorf("%w: %s and %s listen on the same port with different schemes", ErrConfig, s.URLs[0], w.URLs[0])
			}
		}
	}
	return out, nil
}

// parseListen parses one listen URL.
func parseListen(text string) (Socket, error) {
	s := Socket{URLs: []string{text}}
	scheme, path, _ := strings.Cut(text, "://")
	s.TLS = scheme == "https" || scheme == "unixs"
	s.Plain = !s.TLS
	if scheme == "unix" || scheme == "unixs" { // url.Parse is not used: localhost:m1 in unix://localhost:m1 is a path
		if s.Network, s.Address = "unix", path; path == "" {
			return Socket{}, fmt.Errorf("%w: %s has no path", ErrConfig, text)
		}
		return s, nil
	}
	u, err := url.Parse(text)
	if err != nil {
		return Socket{}, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if scheme != "http" && scheme != "https" {
		return Socket{}, fmt.Errorf("%w: URL scheme must be http, https, unix, or unixs: %s", ErrConfig, text)
	}
	host, port, err := net.SplitHostPort(u.Host)
	switch {
	case err != nil:
		return Socket{}, fmt.Errorf(`%w: URL address does not have the form "host:port": %s`, ErrConfig, text)
	case u.Path != "" && u.Path != "/":
		return Socket{}, fmt.Errorf("%w: URL must not contain a path: %s", ErrConfig, text)
	case host != "" && host != "localhost" && net.ParseIP(trimZone(host)) == nil:
		return Socket{}, fmt.Errorf("%w: expected IP in URL for binding (%s)", ErrConfig, text)
	}
	s.Network, s.Address = "tcp", net.JoinHostPort(host, port)
	return s, nil
}

func trimZone(host string) string {
	host, _, _ = strings.Cut(host, "%")
	return host
}

func (s Socket) host() string {
	host, _, _ := net.SplitHostPort(s.Address)
	return host
}

func (s Socket) port() string {
	_, port, _ := net.SplitHostPort(s.Address)
	return port
}

// wildcard reports whether s listens on every address. Go binds both 0.0.0.0 and [::] to IPv4 and
// IPv6.
func (s Socket) wildcard() bool {
	if s.Network != "tcp" {
		return false
	}
	ip := net.ParseIP(s.host())
	return s.host() == "" || ip != nil && ip.IsUnspecified()
}

// coveredBy reports whether w is a wildcard socket that serves everything s would.
func (s Socket) coveredBy(w Socket) bool {
	return w.wildcard() && s.Network == "tcp" && s.port() == w.port() && s.port() != "0" && s.TLS == w.TLS && s.Plain == w.Plain
}

// Listen opens the socket. A nil config means the default configuration. Listen replaces a stale
// Unix socket, but not a socket that still accepts connections.
func (s Socket) Listen(ctx context.Context, config *net.ListenConfig) (net.Listener, error) {
	if config == nil {
		config = &net.ListenConfig{}
	}
	if s.Network == "unix" {
		if err := removeStale(ctx, s.Address); err != nil {
			return nil, fmt.Errorf("listen on %s: %w", s.URLs[0], err)
		}
	}
	l, err := config.Listen(ctx, s.Network, s.Address)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", s.URLs[0], err)
	}
	return l, nil
}

// removeStale removes the Unix socket at path if no process is listening on it.
func removeStale(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket", path)
	}
	var d net.Dialer
	if c, err := d.DialContext(ctx, "unix", path); err == nil {
		c.Close()
		return fmt.Errorf("%s is in use by another process", path)
	}
	return os.Remove(path)
}
