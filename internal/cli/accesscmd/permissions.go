package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/policy"
)

// permissionFlags holds the flags that describe permissions.
type permissionFlags struct {
	etcdRead, etcdWrite []string
	kvRead, kvWrite     []string
	services, roles     []string
	discover, sessions  bool
}

func (p *permissionFlags) define(f *pflag.FlagSet) {
	f.StringArrayVar(&p.etcdRead, "etcd-ro", nil, "read and watch the etcd keys with this `prefix` (repeatable)")
	f.StringArrayVar(&p.etcdWrite, "etcd-rw", nil, "read, watch and write the etcd keys with this `prefix` (repeatable)")
	f.StringArrayVar(&p.kvRead, "consul-kv-ro", nil, "read the Consul KV entries with this `prefix` (repeatable)")
	f.StringArrayVar(&p.kvWrite, "consul-kv-rw", nil, "read and write the Consul KV entries with this `prefix` (repeatable)")
	f.StringSliceVar(&p.services, "service", nil, "register the service with this `name`; includes --discover (repeatable)")
	f.BoolVar(&p.discover, "discover", false, "read all services and nodes")
	f.BoolVar(&p.sessions, "consul-sessions", false, "create, renew and destroy Consul sessions, and read the agent's settings; a lock also needs --consul-kv-rw")
	f.StringSliceVar(&p.roles, "role", nil, "built-in `role`; see \"holdfast access roles\" (repeatable)")
}

// permissions returns the permissions that the flags describe. It writes warnings about prefixes
// that are probably mistakes to w.
func (p *permissionFlags) permissions(w io.Writer) (admintypes.Permissions, error) {
	out := admintypes.Permissions{Roles: p.roles}
	add := func(space policy.Space, name string, prefix bool, access policy.Access) {
		out.Rules = append(out.Rules, admintypes.Rule{Space: space.String(), Name: name, Prefix: prefix, Access: access.String()})
	}
	for _, f := range []struct {
		name     string
		prefixes []string
		space    policy.Space
		access   policy.Access
	}{
		{"etcd-ro", p.etcdRead, policy.EtcdKey, policy.AllowRead}, {"etcd-rw", p.etcdWrite, policy.EtcdKey, policy.AllowWrite},
		{"consul-kv-ro", p.kvRead, policy.Key, policy.AllowRead}, {"consul-kv-rw", p.kvWrite, policy.Key, policy.AllowWrite},
	} {
		for _, prefix := range f.prefixes {
			switch {
			case !utf8.ValidString(prefix):
				return out, cmdutil.UsageError(fmt.Errorf("--%s: the prefix is not valid UTF-8", f.name))
			case strings.HasPrefix(prefix, "--"):
				return out, cmdutil.UsageError(fmt.Errorf("--%s needs a prefix, but is followed by %s", f.name, prefix))
			case prefix == "":
				fmt.Fprintf(w, "warning: --%s has an empty prefix, which matches all keys\n", f.name)
			case strings.HasSuffix(prefix, "*"):
				fmt.Fprintf(w, "warning: --%s %q: the * is part of the prefix, not a wildcard\n", f.name, prefix)
			case f.space == policy.Key && prefix[0] == '/':
				fmt.Fprintf(w, "warning: --%s %q: Consul's clients use keys without a leading slash\n", f.name, prefix)
			}
			add(f.space, prefix, true, f.access)
		}
	}
	for _, name := range p.services {
		if name == "" || strings.ContainsAny(name, "* ") || name[0] == '-' || !utf8.ValidString(name) {
			return out, cmdutil.UsageError(fmt.Errorf("--service %q: expected the name of one service", name))
		}
		add(policy.Service, name, false, policy.AllowWrite)
	}
	if p.discover || len(p.services) > 0 {
		add(policy.Service, "", true, policy.AllowRead)
		add(policy.Node, "", true, policy.AllowRead)
	}
	if p.sessions {
		add(policy.Session, "", true, policy.AllowWrite)
		add(policy.Agent, "", true, policy.AllowRead) // `consul lock` first reads /v1/agent/self
	}
	if len(out.Roles)+len(out.Rules) == 0 {
		return out, cmdutil.UsageError(errors.New("specify at least one permission, such as --etcd-rw PREFIX or --role operator"))
	}
	return out, nil
}
