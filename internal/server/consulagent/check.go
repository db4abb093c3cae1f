package consulagent

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/user"
	"strconv"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/member"
)

// Check validates a configuration as Start does, but without opening sockets or writing files.
func Check(ctx context.Context, c *config.Config, env member.Env) error {
	dns := dnsSettings(c.Consul)
	dns.Directory, dns.Datacenter, dns.Now, dns.Intn = agentDirectory{}, c.Consul.Datacenter, env.Now, rand.IntN
	if _, err := dnsapi.New(dns); err != nil && len(c.Consul.DNS) > 0 {
		return err
	}
	if _, err := socketOwner(c.Consul.Sockets); err != nil {
		return err
	}
	a := &Agent{config: c, env: env, log: env.Log, registry: authn.NewRegistry()}
	return errors.Join(a.openTLS(ctx), a.openEnrollment(ctx))
}

// dnsSettings returns the DNS options from the configuration.
func dnsSettings(c *config.Consul) dnsapi.Options {
	return dnsapi.Options{
		Domain: c.Domain, AltDomain: c.AltDomain, NodeTTL: c.NodeTTL, ServiceTTL: c.ServiceTTL, OnlyPassing: c.OnlyPassing, UDPAnswers: c.UDPAnswers,
		MaxStale: c.MaxStale, Truncate: c.Truncate, Recursors: c.Recursors, RecursorTime: c.RecursorTime,
		AddressLimit: c.AddressLimit, WithoutTexts: c.OmitMetaTXT, SOA: c.SOA,
	}
}

// owner holds the owner and permissions of a unix socket. An ID of -1 or a nil mode leaves that
// attribute unchanged.
type owner struct {
	uid, gid int
	mode     *os.FileMode
}

func socketOwner(s config.Sockets) (owner, error) {
	o := owner{uid: -1, gid: -1}
	var err error
	if s.User != "" {
		if o.uid, err = strconv.Atoi(s.User); err != nil {
			u, err := user.Lookup(s.User)
			if err != nil {
				return o, fmt.Errorf("unix_sockets.user: %w", err)
			}
			if o.uid, err = strconv.Atoi(u.Uid); err != nil {
				return o, fmt.Errorf("unix_sockets.user: %w", err)
			}
		}
	}
	if s.Group != "" {
		if o.gid, err = strconv.Atoi(s.Group); err != nil {
			g, err := user.LookupGroup(s.Group)
			if err != nil {
				return o, fmt.Errorf("unix_sockets.group: %w", err)
			}
			if o.gid, err = strconv.Atoi(g.Gid); err != nil {
				return o, fmt.Errorf("unix_sockets.group: %w", err)
			}
		}
	}
	if s.Mode != "" {
		mode, err := strconv.ParseUint(s.Mode, 8, 9)
		if err != nil {
			return o, fmt.Errorf("unix_sockets.mode %q: expected permissions such as 0660", s.Mode)
		}
		o.mode = new(os.FileMode(mode))
	}
	return o, nil
}

// ownSocket sets the configured owner and permissions on a unix socket.
func ownSocket(path string, s config.Sockets) error {
	o, err := socketOwner(s)
	if err != nil {
		return err
	}
	if o.uid >= 0 || o.gid >= 0 {
		if err := os.Chown(path, o.uid, o.gid); err != nil {
			return fmt.Errorf("unix_sockets: %w", err)
		}
	}
	if o.mode == nil {
		return nil
	}
	return os.Chmod(path, *o.mode)
}
