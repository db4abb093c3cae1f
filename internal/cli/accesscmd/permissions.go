package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Shorthand describes permissions as the flags of `holdfast access add` and the file of `holdfast
// apply` do.
type Shorthand struct {
	Roles      []string `yaml:"roles,omitempty,flow"`
	EtcdRead   []string `yaml:"etcd-ro,omitempty,flow"`
	EtcdWrite  []string `yaml:"etcd-rw,omitempty,flow"`
	KVRead     []string `yaml:"consul-kv-ro,omitempty,flow"`
	KVWrite    []string `yaml:"consul-kv-rw,omitempty,flow"`
	Services   []string `yaml:"services,omitempty,flow"`
	AnyService bool     `yaml:"any-service,omitempty"`
	Discover   bool     `yaml:"discover,omitempty"`
	Sessions   bool     `yaml:"consul-sessions,omitempty"`

	// All keys are requested with a switch, because every string is a valid prefix, and the empty
	// string is what an unset variable expands to.
	EtcdReadAll  bool `yaml:"etcd-ro-all,omitempty"`
	EtcdWriteAll bool `yaml:"etcd-rw-all,omitempty"`
	KVReadAll    bool `yaml:"consul-kv-ro-all,omitempty"`
	KVWriteAll   bool `yaml:"consul-kv-rw-all,omitempty"`
}

func (p *Shorthand) define(f *pflag.FlagSet) {
	f.StringArrayVar(&p.EtcdRead, "etcd-ro", nil, "read and watch the etcd keys with this `prefix` (repeatable)")
	f.StringArrayVar(&p.EtcdWrite, "etcd-rw", nil, "read, watch and write the etcd keys with this `prefix` (repeatable)")
	f.StringArrayVar(&p.KVRead, "consul-kv-ro", nil, "read the Consul KV entries with this `prefix` (repeatable)")
	f.StringArrayVar(&p.KVWrite, "consul-kv-rw", nil, "read and write the Consul KV entries with this `prefix` (repeatable)")
	f.BoolVar(&p.EtcdReadAll, "etcd-ro-all", false, "read and watch all etcd keys")
	f.BoolVar(&p.EtcdWriteAll, "etcd-rw-all", false, "read, watch and write all etcd keys")
	f.BoolVar(&p.KVReadAll, "consul-kv-ro-all", false, "read all Consul KV entries")
	f.BoolVar(&p.KVWriteAll, "consul-kv-rw-all", false, "read and write all Consul KV entries")
	f.StringSliceVar(&p.Services, "service", nil, "register the service with this `name`; includes --discover (repeatable)")
	f.BoolVar(&p.AnyService, "any-service", false, "register any service, and read the agent's settings; includes --discover")
	f.BoolVar(&p.Discover, "discover", false, "read all services and nodes, and the name of the datacenter")
	f.BoolVar(&p.Sessions, "consul-sessions", false, "create, renew and destroy Consul sessions, and read the agent's settings; a lock also needs --consul-kv-rw")
	f.StringSliceVar(&p.Roles, "role", nil, "built-in `role`; see \"holdfast access roles\" (repeatable)")
}

// Permissions returns the permissions that p describes. It writes warnings about prefixes
// that are probably mistakes to w. In messages, lead precedes the name of a setting.
func (p *Shorthand) Permissions(w io.Writer, lead string) (admintypes.Permissions, error) {
	out := admintypes.Permissions{Roles: p.Roles}
	add := func(space policy.Space, name string, prefix bool, access policy.Access) {
		out.Rules = append(out.Rules, admintypes.Rule{Space: space.String(), Name: name, Prefix: prefix, Access: access.String()})
	}

	for _, f := range []struct {
		name     string
		prefixes []string
		all      bool
		space    policy.Space
		access   policy.Access
	}{
		{"etcd-ro", p.EtcdRead, p.EtcdReadAll, policy.EtcdKey, policy.AllowRead},
		{"etcd-rw", p.EtcdWrite, p.EtcdWriteAll, policy.EtcdKey, policy.AllowWrite},
		{"consul-kv-ro", p.KVRead, p.KVReadAll, policy.Key, policy.AllowRead},
		{"consul-kv-rw", p.KVWrite, p.KVWriteAll, policy.Key, policy.AllowWrite},
	} {
		if f.all {
			add(f.space, "", true, f.access)
		}
		for _, prefix := range f.prefixes {
			switch {
			case strings.TrimSpace(prefix) == "":
				return out, cmdutil.UsageError(fmt.Errorf("%s: the prefix is empty; to permit all keys, use %s", lead+f.name, switchSetting(lead, f.name+"-all")))
			case !utf8.ValidString(prefix):
				return out, cmdutil.UsageError(fmt.Errorf("%s: the prefix is not valid UTF-8", lead+f.name))
			case strings.HasPrefix(prefix, "--"):
				return out, cmdutil.UsageError(fmt.Errorf("%s needs a prefix, but is followed by %s", lead+f.name, prefix))
			case strings.HasSuffix(prefix, "*"):
				fmt.Fprintf(w, "warning: %s %q: the * is part of the prefix, not a wildcard\n", lead+f.name, prefix)
			case f.space == policy.Key && prefix[0] == '/':
				fmt.Fprintf(w, "warning: %s %q: Consul's clients use keys without a leading slash\n", lead+f.name, prefix)
			}
			add(f.space, prefix, true, f.access)
		}
	}

	for _, name := range p.Services {
		if strings.Contains(name, "*") {
			return out, cmdutil.UsageError(fmt.Errorf("%sservice %q: expected the name of one service; to permit all services, use %s", lead, name, switchSetting(lead, "any-service")))
		}
		if name == "" || strings.Contains(name, " ") || name[0] == '-' || !utf8.ValidString(name) {
			return out, cmdutil.UsageError(fmt.Errorf("%sservice %q: expected the name of one service", lead, name))
		}
		add(policy.Service, name, false, policy.AllowWrite)
	}
	if p.AnyService {
		add(policy.Service, "", true, policy.AllowWrite)
		add(policy.Service, "consul", false, policy.AllowRead) // its instances are the members
		add(policy.Node, "", true, policy.AllowRead)
		add(policy.Agent, "", true, policy.AllowRead) // Nomad places jobs by the agent's version
	}
	if p.Discover || len(p.Services) > 0 {
		add(policy.Service, "", true, policy.AllowRead)
		add(policy.Node, "", true, policy.AllowRead)
	}
	if p.Sessions {
		add(policy.Session, "", true, policy.AllowWrite)
		add(policy.Agent, "", true, policy.AllowRead) // `consul lock` first reads /v1/agent/self
	}
	return out, nil
}

// switchSetting spells a Boolean setting as a flag, or as a key of the file.
func switchSetting(lead, name string) string {
	if lead == "--" {
		return "--" + name
	}
	return name + ": true"
}

// keepPermissions completes a request that has no permissions with those of the existing subject.
func (a *adder) keepPermissions() error {
	missing := cmdutil.UsageError(errors.New("specify at least one permission, such as --etcd-rw PREFIX or --role operator"))
	if a.request.Update {
		return missing
	}
	list, err := api.ListAccess.Call(a.cmd.Context(), &a.target, api.AccessQuery{Name: a.request.Name})
	if err != nil && fault.From(err).Kind != fault.NotFound {
		return err
	}
	for _, i := range list.Identities {
		if i.Managed && i.Name == a.request.Name && i.Kind != admintypes.KindUser {
			a.request.Permissions, a.request.Declared = i.Permissions, true
			return nil
		}
	}
	return missing
}
