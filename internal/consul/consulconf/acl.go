package consulconf

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/store/access"
)

// ErrACL means that an ACL setting would not take effect. Ignoring the setting could allow requests
// that it was meant to deny.
var ErrACL = fault.New(fault.Invalid, "the agent will not run without the access control that its configuration requires")

// localConfig is the environment variable that the entrypoint of Consul's container image writes to
// a configuration file. The agent applies the variable only with Options.Image.
const localConfig = "CONSUL_LOCAL_CONFIG"

// aclSettings holds the ACL keys. A nil field is unset. A key in the acl block takes precedence over
// its previous names, whose values follow it in each array.
type aclSettings struct {
	enabled     *bool
	datacenter  *string
	policy      [2]string
	down        [2]string
	keyList     [2]*bool
	persistence bool

	management, recovery        [3]string
	defaultToken, agentToken    [2]string
	registrationToken, dnsToken string
}

// ignoredACLs holds the ACL keys of a source that the agent does not load.
type ignoredACLs struct {
	source string
	aclSettings
}

// enablingKey returns the key that enables ACLs or restricts access, or "" if there is none. It
// does not take acl.enabled = false into account.
func (a *aclSettings) enablingKey() string {
	switch policy := cmp.Or(a.policy[:]...); {
	case value(a.enabled):
		return "acl.enabled"
	case a.datacenter != nil: // in Consul, even an empty value enables ACLs
		return "acl_datacenter"
	case policy == "" || policy == "allow":
		return ""
	case a.policy[0] != "":
		return "acl.default_policy"
	}
	return "acl_default_policy"
}

// off reports whether ACLs are explicitly disabled. acl.enabled = false overrides every other key
// except acl_datacenter, because Consul releases disagree about which of these two keys takes
// precedence.
func (a *aclSettings) off() bool { return a.enabled != nil && !*a.enabled && a.datacenter == nil }

// on reports whether ACLs are enabled.
func (a *aclSettings) on() bool { return value(a.enabled) || a.enabled == nil && a.datacenter != nil }

// config returns the settings without defaults.
func (a *aclSettings) config() config.ConsulACL {
	c := config.ConsulACL{
		Enabled: a.on(), DefaultPolicy: cmp.Or(a.policy[:]...), DownPolicy: cmp.Or(a.down[:]...), KeyListPolicy: value(cmp.Or(a.keyList[:]...)),
		PersistTokens: a.persistence, InitialManagement: cmp.Or(a.management[:]...),
		Tokens: map[string]string{
			string(agenttoken.Default): cmp.Or(a.defaultToken[:]...), string(agenttoken.Agent): cmp.Or(a.agentToken[:]...),
			string(agenttoken.Recovery): cmp.Or(a.recovery[:]...), string(agenttoken.Registration): a.registrationToken, string(agenttoken.DNS): a.dnsToken,
		},
	}
	maps.DeleteFunc(c.Tokens, func(_, secret string) bool { return secret == "" })
	return c
}

// lostKey returns a key of a whose value the configuration c lacks, or "" if there is none.
func (a *aclSettings) lostKey(c *config.ConsulACL) string {
	if !c.Enabled {
		if a.off() {
			return ""
		}
		return a.enablingKey()
	}
	want := a.config()
	switch {
	case want.DefaultPolicy != "" && want.DefaultPolicy != c.DefaultPolicy:
		return "acl.default_policy"
	case want.DownPolicy != "" && want.DownPolicy != c.DownPolicy:
		return "acl.down_policy"
	case want.KeyListPolicy && !c.KeyListPolicy:
		return "acl.enable_key_list_policy"
	case want.InitialManagement != "" && want.InitialManagement != c.InitialManagement:
		return "acl.tokens.initial_management"
	}
	for _, slot := range slices.Sorted(maps.Keys(want.Tokens)) {
		if want.Tokens[slot] != c.Tokens[slot] {
			return "acl.tokens." + slot
		}
	}
	return ""
}

// noteIgnoredSource records the ACL keys of a configuration source that the agent does not load.
// The read function parses the source.
func (r *reader) noteIgnoredSource(source string, read func(*reader) error) {
	other := newReader()
	_ = read(other) // an error in one key must not hide the other keys
	r.ignoredACLs = append(r.ignoredACLs, ignoredACLs{source, other.settings.acl})
}

// skipHidden handles a hidden file in a configuration directory. Consul reads hidden files, but
// Holdfast skips them because they are often created by editors and archive tools.
func (r *reader) skipHidden(name string, o Options) {
	r.warn("", fmt.Sprintf("%s is skipped because it is hidden; remove the leading dot from the file name to load it", name))
	r.noteIgnoredSource(name, func(other *reader) error { return other.read(name, o) })
}

// replacedACL records an ACL key that occurs twice in a JSON file. The later value replaces the
// earlier value, which may have required ACLs.
func (r *reader) replacedACL(name string, data []byte) {
	repeated, _ := userfile.CheckJSON(data) // the caller has checked the syntax
	for _, key := range repeated {
		if strings.HasPrefix(strings.ToLower(key.Path), "acl") && !strings.Contains(key.Path, "token") {
			r.repeatedACL = fmt.Sprintf("%s, repeated on line %d of %s,", key.Path, key.Line, name)
		}
	}
}

func refuseACL(key, hint string) error {
	return fmt.Errorf("%s is refused: %w", key, ErrACL.WithHint("%s", hint))
}

// acls returns the ACL configuration, or an error if an ACL setting would be lost.
func (r *reader) acls(o Options) (c config.ConsulACL, err error) {
	a := &r.settings.acl
	if all := a.config(); len(all.Tokens) > 0 { // the servers may enforce ACLs even if this agent does not
		c.Tokens = all.Tokens
	}
	c.Disabled, c.PersistTokens = a.off(), a.persistence
	switch {
	case a.on():
		if c, err = r.enabledACLs(); err != nil {
			return c, err
		}
	case a.off():
		r.warnACLsDisabled()
		return c, nil
	case a.datacenter != nil:
		return c, refuseACL("acl_datacenter", "acl_datacenter enables ACLs, but acl.enabled is false; remove one of the two keys")
	case a.enablingKey() != "":
		return c, refuseACL(a.enablingKey(), "the key has no effect unless ACLs are enabled. Set acl { enabled = true }, "+
			"or set acl { enabled = false } to allow all requests from any client that can reach the agent")
	default:
		r.warnACLsDisabled()
	}
	if r.repeatedACL != "" {
		return c, refuseACL(r.repeatedACL, "the last value would replace the earlier values; merge them into one")
	}
	if !o.Image && o.Getenv != nil && o.Getenv(localConfig) != "" {
		r.noteIgnoredSource(localConfig, func(other *reader) error { return other.file(localConfig, "json", []byte(o.Getenv(localConfig))) })
	}
	for _, other := range r.ignoredACLs {
		if key := other.lostKey(&c); key != "" {
			return c, refuseACL(key+" in "+other.source, "the agent loads neither hidden files nor "+localConfig+"; move the ACL settings to a configuration file that it loads")
		}
	}
	return c, nil
}

// warnACLsDisabled warns about each ACL key that is set while ACLs are disabled.
func (r *reader) warnACLsDisabled() {
	for _, name := range slices.Sorted(maps.Keys(r.written)) {
		switch isPolicy := strings.HasSuffix(name, "default_policy"); {
		case !strings.HasPrefix(name, "acl") || name == "acl.enabled":
		case name == "acl.enable_token_persistence": // tokens are stored in any case
		case isSlotKey(name) && !r.settings.server && !r.settings.dev:
		case isSlotKey(name):
			r.warn(name, name+" has no effect unless the cluster enforces ACLs: acl.enabled is not set to true")
		case isPolicy && r.settings.acl.enablingKey() == name:
			r.warn(name, name+" has no effect: acl.enabled is false, so every request is allowed")
		case !isPolicy:
			r.warn(name, name+" has no effect: ACLs are disabled")
		}
	}
}

// isSlotKey reports whether a key sets one of the tokens that an agent presents to the servers.
func isSlotKey(name string) bool {
	slot, ok := agenttoken.Named(strings.TrimPrefix(name, "acl.tokens."))
	return ok && slot != agenttoken.Recovery && slot != agenttoken.Replication
}

// enabledACLs validates the ACL keys and applies their defaults.
func (r *reader) enabledACLs() (config.ConsulACL, error) {
	s := r.settings
	c := s.acl.config()
	c.DefaultPolicy, c.DownPolicy = cmp.Or(c.DefaultPolicy, "allow"), cmp.Or(c.DownPolicy, "extend-cache")
	switch {
	case c.DefaultPolicy != "allow" && c.DefaultPolicy != "deny":
		return c, fmt.Errorf("acl.default_policy %q: expected allow or deny", c.DefaultPolicy)
	case s.acl.policy[1] != "" && s.acl.policy[1] != c.DefaultPolicy:
		return c, refuseACL("acl_default_policy", "it differs from acl.default_policy; remove one of the two keys")
	case !slices.Contains([]string{"allow", "deny", "extend-cache", "async-cache"}, c.DownPolicy):
		return c, fmt.Errorf("acl.down_policy %q: expected extend-cache, async-cache, deny or allow", c.DownPolicy)
	case len(c.InitialManagement) > access.MaxSecretBytes || c.InitialManagement == access.AnonymousSecret:
		return c, fmt.Errorf("acl.tokens.initial_management must have at most %d bytes and must not be the secret of the anonymous token", access.MaxSecretBytes)
	}
	if !s.server && !s.dev {
		if c.InitialManagement != "" {
			r.warn("", "acl.tokens.initial_management has no effect on a client agent; remove the secret from this host")
		}
		if c.KeyListPolicy {
			r.warn("", "acl.enable_key_list_policy has no effect on a client agent: the setting of the servers applies")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.written)) {
		if current := currentACLKey(r.keys[name]); current != "" {
			r.warn(name, fmt.Sprintf("the key %q is deprecated: use %s", name, current))
		}
	}
	return c, nil
}
