package consulconf

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// expand returns the space-separated addresses in a value, after evaluating any templates.
func expand(key, text string, o Options) ([]string, error) {
	if !strings.Contains(text, "{{") {
		return strings.Fields(text), nil
	}
	found, err := o.Template(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	if strings.TrimSpace(found) == "" {
		return nil, fmt.Errorf("%s: the template %s matches no address on this host", key, text)
	}
	return strings.Fields(found), nil
}

// address parses a value that must contain exactly one IP address.
func address(key, text string, o Options) (netip.Addr, error) {
	found, err := expand(key, text, o)
	if err != nil {
		return netip.Addr{}, err
	}
	if len(found) != 1 {
		return netip.Addr{}, fmt.Errorf("%s: expected one address, found %d (%s)", key, len(found), strings.Join(found, " "))
	}
	ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(found[0], "["), "]"))
	if err != nil {
		return netip.Addr{}, fmt.Errorf("%s %q: %w", key, found[0], cmp.Or(userfile.CheckHost(found[0]), errors.New("expected an IP address")))
	}
	return ip, nil
}

// addresses sets the agent's listen and advertise addresses.
func (r *reader) addresses(s *settings, c *config.Config, o Options) error {
	a := c.Consul
	bind, err := address("bind_addr", s.bind, o)
	if err != nil {
		return err
	}
	a.Bind = bind.String()
	switch {
	case s.advertise != "":
		host, err := address("advertise_addr", s.advertise, o)
		if err != nil {
			return err
		}
		if host.IsUnspecified() {
			return fmt.Errorf("advertise_addr %q: expected an IP address that is reachable by other agents", s.advertise)
		}
		a.Host = host.String()
	case !bind.IsUnspecified():
		a.Host = a.Bind
	default:
		host, ok := o.DefaultHost()
		if !ok {
			return errors.New("this host has no address on a default route; set advertise_addr or bind_addr")
		}
		a.Host = host
	}
	for _, p := range []struct {
		key  string
		port int
		off  bool
	}{{"ports.serf_lan", s.portSerf, false}, {"ports.server", s.portServer, !s.server}, {"ports.http", s.portHTTP, true}, {"ports.https", s.portHTTPS, true}, {"ports.dns", s.portDNS, true}} {
		if p.port > 65535 || p.port < 1 && !p.off {
			return fmt.Errorf("%s: %d is not a valid port", p.key, p.port)
		}
	}
	if err := tag(s, o); err != nil {
		return err
	}
	gossip, err := address("serf_lan", cmp.Or(s.serfLAN, a.Bind), o)
	if err != nil {
		return err
	}
	a.GossipPort, a.RPCPort = s.portSerf, s.portServer
	a.Gossip = net.JoinHostPort(gossip.String(), strconv.Itoa(s.portSerf))
	if s.server {
		a.RPC = net.JoinHostPort(a.Bind, strconv.Itoa(s.portServer))
	}
	if a.HTTP, err = listen("addresses.http", "http", cmp.Or(s.addrHTTP, s.client), s.portHTTP, o); err != nil {
		return err
	}
	if a.HTTPS, err = listen("addresses.https", "https", cmp.Or(s.addrHTTPS, s.client), s.portHTTPS, o); err != nil {
		return err
	}
	dns, err := listen("addresses.dns", "dns", cmp.Or(s.addrDNS, s.client), s.portDNS, o)
	for _, u := range dns {
		a.DNS = append(a.DNS, strings.TrimPrefix(u, "dns://"))
	}
	if err := checkPortConflicts(a); err != nil {
		return err
	}
	a.Rules = config.HTTPRules{Headers: s.headers, Blocked: s.blocked}
	for _, text := range s.writesFrom {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return fmt.Errorf("http_config.allow_write_http_from %q: expected a network such as 127.0.0.0/8", text)
		}
		a.Rules.WritesFrom = append(a.Rules.WritesFrom, network.Masked())
	}
	a.Sockets = config.Sockets{User: s.sockets.user, Group: s.sockets.group, Mode: s.sockets.mode}
	return err
}

// checkPortConflicts returns an error if two listeners have the same address and port.
func checkPortConflicts(a *config.Consul) error {
	var taken []netip.AddrPort
	for _, l := range slices.Concat([]string{a.Gossip, a.RPC}, a.HTTP, a.HTTPS, a.DNS) {
		if _, at, ok := strings.Cut(l, "://"); ok {
			l = at
		}
		at, err := netip.ParseAddrPort(l)
		if err != nil {
			continue // RPC is disabled, or this is a unix socket
		}
		for _, other := range taken {
			if at.Port() == other.Port() && (at.Addr() == other.Addr() || at.Addr().IsUnspecified() || other.Addr().IsUnspecified()) {
				return fmt.Errorf("ports: two listeners use port %d on the same address", at.Port())
			}
		}
		taken = append(taken, at)
	}
	return nil
}

// tag adds the additional advertise addresses to the node's tagged addresses.
func tag(s *settings, o Options) error {
	for _, t := range []struct{ key, tag, text string }{
		{"advertise_addr_ipv4", "lan_ipv4", s.advertiseMore.v4}, {"advertise_addr_ipv6", "lan_ipv6", s.advertiseMore.v6}, {"advertise_addr_wan", "wan", s.advertiseMore.wan},
		{"advertise_addr_wan_ipv4", "wan_ipv4", s.advertiseMore.wanV4}, {"advertise_addr_wan_ipv6", "wan_ipv6", s.advertiseMore.wanV6},
	} {
		if t.text == "" {
			continue
		}
		ip, err := address(t.key, t.text, o)
		if err != nil {
			return err
		}
		if s.taggedAddresses == nil {
			s.taggedAddresses = map[string]string{}
		}
		s.taggedAddresses[t.tag] = ip.String()
	}
	return nil
}

// listen returns the listen URLs for the given addresses and port. A port below 1 disables the
// listener.
func listen(key, scheme, addresses string, port int, o Options) (out []string, err error) {
	if port < 1 {
		return nil, nil
	}
	found, err := expand(key, addresses, o)
	if err != nil {
		return nil, err
	}
	for _, a := range found {
		if path, ok := strings.CutPrefix(a, "unix://"); ok {
			if scheme == "dns" || path == "" {
				return nil, fmt.Errorf("%s: %q is not a valid address for this listener", key, a)
			}
			if scheme == "https" {
				return nil, fmt.Errorf("%s: TLS is not supported on unix sockets; list the socket in addresses.http", key)
			}
			out = append(out, a)
			continue
		}
		ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(a, "["), "]"))
		if err != nil {
			return nil, fmt.Errorf("%s %q: expected an IP address or unix://PATH", key, a)
		}
		if u := scheme + "://" + net.JoinHostPort(ip.String(), strconv.Itoa(port)); !slices.Contains(out, u) {
			out = append(out, u)
		}
	}
	return out, nil
}

func (r *reader) join(s *settings, c *config.Config, o Options) error {
	a := c.Consul
	for _, l := range []struct {
		key  string
		from []string
		to   *[]string
	}{{"retry_join", s.retryJoin, &a.Retry}, {"recursors", s.recursors, &a.Recursors}} {
		for _, text := range l.from {
			if strings.Contains(text, "provider=") {
				if l.to == &a.Retry && o.LookPath != nil {
					if path, err := o.LookPath("discover"); err == nil {
						a.AutoJoin, a.Discover = append(a.AutoJoin, text), path
						continue
					}
				}
				why := l.key + ": cloud auto-join works only in retry_join, and needs go-discover's `discover` program in PATH" // the value may contain credentials
				if !slices.ContainsFunc(l.from, func(other string) bool { return other != "" && !strings.Contains(other, "provider=") }) {
					return errors.New(why + "; install the program (docs/compat/consul.md#cloud-auto-join), or list the addresses explicitly")
				}
				r.warn(l.key, why+"; only the other addresses are used")
				continue
			}
			found, err := expand(l.key, text, o)
			if err != nil {
				return err
			}
			if len(found) == 0 {
				r.warn(l.key, fmt.Sprintf("%s: ignoring an empty address", l.key))
			}
			if len(found) > 1 && slices.ContainsFunc(found, func(part string) bool { return strings.LastIndexByte(part, ':') == 0 }) {
				r.warn(l.key, fmt.Sprintf("%s: %q contains a space, so the host and port are read as two addresses: use HOST:PORT", l.key, text))
			}
			*l.to = append(*l.to, found...)
		}
	}
	if s.retryInterval <= 0 {
		return errors.New("retry_interval must be positive")
	}
	a.RetryInterval = s.retryInterval
	if s.encrypt != "" {
		key, err := base64.StdEncoding.DecodeString(s.encrypt)
		if err != nil || !slices.Contains([]int{16, 24, 32}, len(key)) {
			return errors.New("encrypt: expected 16, 24 or 32 bytes in base64 (`holdfast consul keygen` generates a key)") // the message must not contain the key
		}
	}
	a.GossipKey, a.NoKeyringFile = s.encrypt, s.noKeyringFile
	if s.noKeyringFile {
		r.warn("", "disable_keyring_file applies only to Consul's file: the gossip keyring is always stored in the data directory, encrypted at rest")
	}
	return nil
}
