package doctor

import (
	"net/netip"
	"strings"
)

// address is a network address as written in the input. It may contain variables.
type address struct {
	scheme, host, port string
}

// String returns the address without any user name or password.
func (a address) String() string {
	text := a.host
	if a.port != "" {
		text += ":" + a.port
	}
	if a.scheme != "" {
		text = a.scheme + "://" + text
	}
	return text
}

// addressOf parses SCHEME://HOST:PORT/PATH. Only the host is required.
func addressOf(text string) address {
	var a address
	rest := strings.TrimSpace(text)
	if scheme, after, ok := strings.Cut(rest, "://"); ok {
		a.scheme, rest = strings.ToLower(scheme), after
	}
	if a.scheme == "unix" || a.scheme == "unixs" || a.scheme == "fd" || a.scheme == "npipe" {
		a.host = rest
		return a
	}
	rest, _, _ = strings.Cut(rest, "/")
	if i := strings.LastIndexByte(rest, '@'); i >= 0 {
		rest = rest[i+1:]
	}
	a.host = rest
	if i := strings.LastIndexByte(rest, ':'); i >= 0 && !strings.ContainsAny(rest[i:], "]})") && (strings.Count(rest, ":") == 1 || rest[0] == '[' || strings.Contains(rest, "$")) {
		a.host, a.port = rest[:i], rest[i+1:]
	}
	return a
}

// addressesOf parses a comma-separated list of addresses.
func addressesOf(list string) []address {
	var out []address
	for text := range strings.SplitSeq(list, ",") {
		if strings.TrimSpace(text) != "" {
			out = append(out, addressOf(text))
		}
	}
	return out
}

// local reports whether the address is reachable only from this host. If the host is a variable,
// the address is assumed to be reachable from other hosts.
func (a address) local() bool {
	switch a.scheme {
	case "unix", "unixs", "fd", "npipe":
		return true
	}
	host := strings.Trim(a.host, "[]")
	if strings.EqualFold(host, "localhost") || strings.HasSuffix(strings.ToLower(host), ".localhost") {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}
