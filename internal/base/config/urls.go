package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// URLs is a list of listen or advertise URLs, deduplicated and sorted as in etcd.
type URLs []url.URL

// ParseURLs parses a comma-separated list, ignoring extra commas. Each URL must use the scheme
// http, https, unix or unixs. Only Unix socket URLs may have a path, which is part of the socket's
// name.
func ParseURLs(list string) (URLs, error) {
	var out URLs
	for s := range strings.SplitSeq(list, ",") {
		if s = strings.TrimSpace(s); s == "" {
			continue
		}
		u, err := parseURL(s)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(out, func(o url.URL) bool { return o.String() == u.String() }) {
			out = append(out, *u)
		}
	}
	slices.SortFunc(out, func(a, b url.URL) int { return strings.Compare(a.String(), b.String()) })
	return out, nil
}

func parseURL(s string) (*url.URL, error) {
	u, err := url.Parse(s)
	if err != nil {
		return nil, orNoScheme(s, err)
	}
	switch u.Scheme {
	case "http", "https":
		if _, _, err := net.SplitHostPort(u.Host); err != nil {
			return nil, fmt.Errorf(`URL address does not have the form "host:port": %s`, s)
		}
		if u.Path != "" {
			return nil, fmt.Errorf("URL must not contain a path: %s", s)
		}
	case "unix", "unixs":
		if u.Host+u.Path == "" {
			return nil, fmt.Errorf("URL has no socket path: %s", s)
		}
	default:
		return nil, orNoScheme(s, fmt.Errorf("URL scheme must be http, https, unix, or unixs: %s", s))
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("URL must contain only a scheme and an address; use %s://%s", u.Scheme, u.Host)
	}
	return u, nil
}

// orNoScheme returns a specific error if s is only missing its scheme, because the message from
// net/url is unhelpful in that case. Otherwise it returns err.
func orNoScheme(s string, err error) error {
	if strings.Contains(s, "://") {
		return err
	}
	if _, other := parseURL("https://" + s); other != nil {
		return err
	}
	return fmt.Errorf("URL has no scheme: %s; use https://%s", s, s)
}

// MustURLs is like ParseURLs but panics on error. It is intended for constants.
func MustURLs(list string) URLs {
	u, err := ParseURLs(list)
	if err != nil {
		panic(err)
	}
	return u
}

// Strings returns the URLs as strings.
func (u URLs) Strings() []string {
	out := make([]string, len(u))
	for i := range u {
		out[i] = u[i].String()
	}
	return out
}

// String returns the comma-separated list.
func (u URLs) String() string { return strings.Join(u.Strings(), ",") }

// UnmarshalYAML reads a list of strings or one comma-separated string.
func (u *URLs) UnmarshalYAML(n *yaml.Node) error {
	var list []string
	if n.Kind == yaml.ScalarNode {
		list = []string{n.Value}
	} else if n.Decode(&list) != nil {
		return errors.New("expected a URL such as https://0.0.0.0:2379, or a list of URLs")
	}
	parsed, err := ParseURLs(strings.Join(list, ","))
	if err != nil {
		return err
	}
	*u = parsed
	return nil
}

// MarshalYAML writes a list of strings.
func (u URLs) MarshalYAML() (any, error) { return u.Strings(), nil }

// Secure reports whether the URL uses TLS.
func Secure(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// Socket returns the network and address to listen on or dial. As in etcd, the socket name of a
// unix URL is the host followed by the path, so unix://localhost:23 refers to the file localhost:23
// in the working directory.
func Socket(u url.URL) (network, address string) {
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		return "unix", u.Host + u.Path
	}
	return "tcp", u.Host
}

// Loopback reports whether only this host can reach the URL.
func Loopback(u url.URL) bool {
	if network, _ := Socket(u); network == "unix" {
		return true
	}
	host := u.Hostname()
	if host == "localhost" {
		return true
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.IsLoopback()
}

// checkBind returns an error if a listen URL uses a host name, because the name's address could
// change while the server is running.
func checkBind(urls URLs) error {
	for _, u := range urls {
		if network, _ := Socket(u); network == "unix" || u.Hostname() == "localhost" {
			continue
		}
		if host := u.Hostname(); host != "" && net.ParseIP(host) == nil || host == "" {
			return fmt.Errorf("expected IP in URL for binding (%s)", u.String())
		}
	}
	return nil
}

func checkHosts(urls URLs) error {
	for _, u := range urls {
		if network, _ := Socket(u); network != "unix" && u.Hostname() == "" {
			return fmt.Errorf("unexpected empty host (%s)", u.String())
		}
	}
	return nil
}

// hostPattern matches host names for --advertise-host, which can also be an IP address.
var hostPattern = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*$`)

// plainHost extracts the host from a URL or HOST:PORT. It returns an empty string for an address
// that cannot be dialed, such as 0.0.0.0.
func plainHost(text string) (string, error) {
	host := strings.TrimSpace(text)
	if _, rest, ok := strings.Cut(host, "://"); ok {
		host, _, _ = strings.Cut(rest, "/")
	}
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	host = strings.TrimSuffix(strings.TrimSuffix(strings.TrimPrefix(host, "["), "]"), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		if ip.IsUnspecified() {
			return "", nil
		}
		return host, nil
	}
	if !hostPattern.MatchString(host) {
		return "", errors.New("advertise.host: expected one name or address at which clients and peers can reach this host, such as db1.example.com or 10.0.0.1")
	}
	return host, nil
}

// Peer is one member in --initial-cluster.
type Peer struct {
	Name string
	URLs URLs
}

// ParseInitialCluster parses a comma-separated list of name=url pairs. A name may occur several
// times, and extra commas are ignored. The result is sorted by name.
func ParseInitialCluster(s string) ([]Peer, error) {
	lists := map[string][]string{}
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		name, u, ok := strings.Cut(part, "=")
		if !ok || u == "" {
			return nil, fmt.Errorf("empty URL given for %q", name)
		}
		lists[name] = append(lists[name], u)
	}
	seen := map[string]string{}
	var peers []Peer
	for name, list := range lists {
		urls, err := ParseURLs(strings.Join(list, ","))
		if err != nil {
			return nil, err
		}
		for _, u := range urls.Strings() {
			if other, ok := seen[u]; ok {
				return nil, fmt.Errorf("member %q and %q have the same peer URL %s in --initial-cluster", min(name, other), max(name, other), u)
			}
			seen[u] = name
		}
		peers = append(peers, Peer{Name: name, URLs: urls})
	}
	slices.SortFunc(peers, func(a, b Peer) int { return strings.Compare(a.Name, b.Name) })
	if len(peers) == 0 {
		return nil, errors.New("--initial-cluster must list at least one member")
	}
	return peers, nil
}
